package sampler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
)

// surveyWait is how long a survey waits for the scan, which may take minutes at first.
const surveyWait = 5 * time.Second

// ErrLimit means that there is more of something than the sampler reads.
var ErrLimit = errors.New("limit reached")

// Survey is the figures of all namespaces, and what is missing from them.
type Survey struct {
	// Namespaces has the sampler's own, and then those below it that have a queue, a
	// topic or a batch, by prefix.
	Namespaces []Namespace
	Gaps       []Gap
	// Restricted means that the user may read only a part of the keys. What lies outside
	// that part is no gap.
	Restricted bool
}

// Namespace is the figures of one namespace.
type Namespace struct {
	// Prefix is relative to the sampler's namespace, and all names are relative to Prefix.
	Prefix string
	// Queues and Topics are those that could be read, by name.
	Queues []Queue
	Topics []Topic
	// Names is what lies in this namespace and in none below it.
	Names Names
	// BatchSets are those that could be read, by name.
	BatchSets []BatchSet
}

// Source is a kind of figures.
type Source string

// The sources that a [Gap] can be in.
const (
	SourceQueues  Source = "queues"
	SourceTopics  Source = "topics"
	SourceBatches Source = "batches"
	SourceLocks   Source = "locks" // with elections, barriers and services
	// SourceNamespaces means that whole namespaces may be missing.
	SourceNamespaces Source = "namespaces"
)

// Gap is something that a survey could not read.
type Gap struct {
	Namespace string // as in Namespace.Prefix
	Source    Source
	Name      string // of a queue, topic or batch set; empty if it concerns several
	Err       error
}

// Survey reads the sampler's namespace and all below it: at most [ListMax] queues and as many
// topics and batch sets in each, and 10,000 in all. When ctx ends, it returns what it has.
func (s *Sampler) Survey(ctx context.Context) Survey { return s.survey(ctx, allQueues) }

func (s *Sampler) survey(ctx context.Context, queueReader backlogs[Queue]) Survey {
	wait := surveyWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	scanCtx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	found := s.root.index.get(scanCtx)

	var queues surveyed[Queue]
	var sets surveyed[BatchSet]
	var wg sync.WaitGroup
	wg.Go(func() { queues = queueReader.survey(ctx, s, found) })
	wg.Go(func() { sets = allBatchSets.survey(ctx, s, found) })
	topics := allTopics.survey(ctx, s, found)
	wg.Wait()

	out := Survey{Gaps: slices.Concat(scanGaps(found), queues.gaps, topics.gaps, sets.gaps)}
	whole := readable.Prefix(s.prefix)
	out.Restricted = found.err == nil && !slices.Equal(readable.Within(found.allowed, whole), []readable.Span{whole})
	prefixes := prefixesOf(queues.names, topics.names, sets.names)
	names := found.names.split(s.prefix, prefixes)
	for _, prefix := range prefixes {
		out.Namespaces = append(out.Namespaces, Namespace{prefix, queues.read[prefix], topics.read[prefix], names[prefix], sets.read[prefix]})
		for _, t := range topics.read[prefix] {
			if t.Omitted > 0 {
				err := fmt.Errorf("%w: %d consumer groups or durable subscriptions are left out", ErrLimit, t.Omitted)
				out.Gaps = append(out.Gaps, Gap{prefix, SourceTopics, t.Name, err})
			}
		}
		for _, set := range sets.read[prefix] {
			if set.Omitted > 0 {
				err := fmt.Errorf("%w: %d of %d open batches are left out", ErrLimit, set.Omitted, set.Open)
				out.Gaps = append(out.Gaps, Gap{prefix, SourceBatches, set.Name, err})
			}
		}
	}
	return out
}

func scanGaps(found *catalog) (gaps []Gap) {
	if err := found.incomplete(); err != nil {
		gaps = append(gaps, Gap{Source: SourceNamespaces, Err: err})
	}
	if found.err != nil {
		gaps = append(gaps, Gap{Source: SourceLocks, Err: found.err})
	} else if found.names.Incomplete {
		gaps = append(gaps, Gap{Source: SourceLocks, Err: fmt.Errorf("%w: the scan keeps at most %d of their keys", ErrLimit, indexMax)})
	}
	return gaps
}

// surveyed is the queues, the topics or the batch sets of a survey, by namespace.
type surveyed[T any] struct {
	names map[string][]string
	read  map[string][]T
	gaps  []Gap
}

// address is the place of a queue, topic or batch set.
type address struct{ namespace, name string }

// listWithin is names, but returns those of the scan and an error as soon as ctx ends.
func (b backlogs[T]) listWithin(ctx context.Context, s *Sampler, found *catalog) ([]string, error) {
	type listed struct {
		names []string
		err   error
	}
	own, err := each(ctx, s.root.tasks, parallel, []*Sampler{s}, func(s *Sampler) (l listed) {
		l.names, l.err = b.names(ctx, s, func() *catalog { return found })
		return l
	})
	if err != nil {
		return found.below(s.prefix, b.form)[""], err
	}
	return own[0].names, own[0].err
}

func (b backlogs[T]) survey(ctx context.Context, s *Sampler, found *catalog) surveyed[T] {
	out := surveyed[T]{names: found.below(s.prefix, b.form), read: make(map[string][]T)}
	miss := func(at address, err error) { out.gaps = append(out.gaps, Gap{at.namespace, b.source, at.name, err}) }
	if b.list != nil {
		own, err := b.listWithin(ctx, s, found)
		out.names[""] = own
		if err != nil {
			miss(address{}, err)
		}
	}

	var wanted []address
	for _, namespace := range slices.Sorted(maps.Keys(out.names)) {
		names := out.names[namespace]
		n := min(len(names), ListMax, surveyMax-len(wanted))
		for _, name := range names[:n] {
			wanted = append(wanted, address{namespace, name})
		}
		if n < len(names) {
			miss(address{namespace: namespace}, fmt.Errorf("%w: %d of %d are left out", ErrLimit, len(names)-n, len(names)))
		}
	}
	type result struct {
		address
		figures T
	}
	results, err := each(ctx, s.root.tasks, b.atOnce, wanted, func(at address) result { return result{at, b.read(s.In(at.namespace), ctx, at.name)} })
	if len(results) < len(wanted) {
		miss(address{}, fmt.Errorf("%d of %d were not read: %w", len(wanted)-len(results), len(wanted), err))
	}
	for _, r := range results {
		if err := b.err(r.figures); err == nil {
			out.read[r.namespace] = append(out.read[r.namespace], r.figures)
		} else if !errors.Is(err, b.gone) {
			miss(r.address, err)
		}
	}
	return out
}
