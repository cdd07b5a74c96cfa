package sampler

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/memo"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// ListMax is how many queues, how many topics and how many batch sets of one namespace are sampled.
const ListMax = 5000

// backlogs is what differs between listing and reading queues, topics and batch sets.
type backlogs[T any] struct {
	source Source
	form   form
	atOnce int                                                     // how many are read at once
	list   func(context.Context, *client.Client) ([]string, error) // nil if only the scan finds the names
	read   func(*Sampler, context.Context, string) T
	err    func(T) error
	gone   error // of one that was deleted after it was listed
}

var (
	allQueues = backlogs[Queue]{
		source: SourceQueues, form: queueForm, atOnce: queuesAtOnce, list: queue.List,
		read: (*Sampler).Queue, err: func(q Queue) error { return q.Err }, gone: queue.ErrNoQueue,
	}
	allTopics = backlogs[Topic]{
		source: SourceTopics, form: topicForm, atOnce: topicsAtOnce, list: listTopics,
		read: (*Sampler).Topic, err: func(t Topic) error { return t.Err }, gone: pubsub.ErrNoTopic,
	}
	// Batch sets are not listed, because programs may have any number of their own keys below "batch/".
	allBatchSets = backlogs[BatchSet]{
		source: SourceBatches, form: batchForm, atOnce: parallel,
		read: (*Sampler).batchSet, err: func(b BatchSet) error { return b.err }, gone: batch.ErrNotFound,
	}
)

// readShared returns a recent result for a queue or topic. A new read shares its requests with the others
// that are in progress. The time that it waits for those does not make it a slow read, which would be repeated less often.
func readShared[T any](ctx context.Context, s *Sampler, results *memo.Map[T], name string, read func(context.Context) (T, error)) (T, error) {
	return results.GetTimed(ctx, name, s.conf.Interval, func() (T, time.Duration, error) {
		ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
		defer cancel()
		ctx, member := s.root.reads.Join(ctx)
		defer member.Leave()
		began := time.Now()
		figures, err := read(ctx)
		return figures, time.Since(began) - member.TimeForOthers(), err
	})
}

// Queues returns the first [ListMax] queues of the sampler's own namespace, by name.
// [Sampler.Survey] covers all namespaces, and says what it leaves out.
func (s *Sampler) Queues(ctx context.Context) ([]Queue, error) { return allQueues.own(ctx, s) }

// Topics is like [Sampler.Queues], for topics.
func (s *Sampler) Topics(ctx context.Context) ([]Topic, error) { return allTopics.own(ctx, s) }

// BatchSets returns the sorted names of the sets in the sampler's own namespace that have an open or kept batch.
// The first call waits for the scan of the keys. With an error, the list may be incomplete.
func (s *Sampler) BatchSets(ctx context.Context) ([]string, error) {
	found := s.root.index.get(ctx)
	return found.below(s.prefix, batchForm)[""], found.incomplete()
}

func listTopics(ctx context.Context, c *client.Client) (names []string, _ error) {
	for info, err := range pubsub.List(ctx, c, "**") {
		if err != nil {
			return nil, err
		}
		names = append(names, info.Name)
	}
	return names, nil
}

func (b backlogs[T]) own(ctx context.Context, s *Sampler) ([]T, error) {
	names, listErr := b.names(ctx, s, func() *catalog { return s.root.index.get(ctx) })
	out, err := each(ctx, s.root.tasks, b.atOnce, names[:min(len(names), ListMax)], func(name string) T { return b.read(s, ctx, name) })
	return slices.DeleteFunc(out, func(t T) bool { return errors.Is(b.err(t), b.gone) }), errors.Join(listErr, err)
}

// names returns the sorted names in the namespace of s. The root lists its own, and so
// does not wait for the scan, unless the user may read only some of them.
func (b backlogs[T]) names(ctx context.Context, s *Sampler, scanned func() *catalog) ([]string, error) {
	if s == s.root {
		names, err := s.lists.Get(ctx, string(b.form.kind), s.conf.Interval, func() ([]string, error) {
			ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
			defer cancel()
			return b.list(ctx, s.client)
		})
		if s.conf.User == "" || !errors.Is(err, client.ErrPermissionDenied) {
			return names, err
		}
	}
	found := scanned()
	return found.below(s.prefix, b.form)[""], found.err
}

// below returns the sorted names of the queues, topics or batch sets at and below a prefix, by their
// namespace relative to it.
func (c *catalog) below(prefix string, f form) map[string][]string {
	out := make(map[string][]string)
	for _, e := range c.settings {
		if e.kind != f.kind {
			continue
		}
		// A queue can be opened under any namespace and name that add up to its keys.
		key, within := strings.CutPrefix(e.namespace+f.Key(e.name), prefix)
		if name, ok := f.Name(key); ok && within && f.kind == queueSettings {
			out[""] = append(out[""], name)
		} else if namespace, ok := strings.CutPrefix(e.namespace, prefix); ok {
			out[namespace] = append(out[namespace], e.name)
		}
	}
	slices.Sort(out[""])
	return out
}
