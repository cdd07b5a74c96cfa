package sampler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

const (
	// scanRest keeps slow scans from occupying the cluster: a result is used for this many
	// times as long as the faster of the last two scans took, up to scanRestMax.
	scanRest    = 10
	scanRestMax = 2 * time.Minute
	// scanWait is how long a caller waits for a newer result than the last one.
	scanWait = time.Second
)

// ErrScanning means that the first scan of the keys has not ended yet.
var ErrScanning = errors.New("the first scan of the keys has not ended")

// catalog is the result of a scan. After an error it has what was known until then.
type catalog struct {
	names    Names
	settings []*entry // of the queues, topics and batch sets, by namespace and name
	allowed  []readable.Span
	overfull bool // some settings are left out
	err      error

	generation uint64 // of the index when the scan started
	expires    time.Time
}

func (c *catalog) expired() bool { return !time.Now().Before(c.expires) }

// incomplete returns why the catalog may lack a queue or topic, or nil.
func (c *catalog) incomplete() error {
	if c.err == nil && c.overfull {
		return fmt.Errorf("%w: the scan keeps at most %d keys of recipes", ErrLimit, 2*indexMax)
	}
	return c.err
}

// index shares the results of a scanner, which runs when a caller finds the last one too old.
type index struct {
	interval time.Duration
	readable func(context.Context) ([]readable.Span, error)
	wake     wakeup.Signal

	// Only run uses these.
	scanner   scanner
	holds     holds
	vacancies vacancies
	took      time.Duration

	mu         sync.Mutex
	last       *catalog      // nil before the first scan has ended
	published  chan struct{} // closed when last is replaced
	generation uint64        // counts the calls of forget; a coarse clock could not order them and the scans
	stopped    bool
}

func newIndex(c *client.Client, t *tasks, interval time.Duration, allowed func(context.Context) ([]readable.Span, error)) *index {
	return &index{
		interval: interval, readable: allowed, scanner: scanner{client: c},
		vacancies: vacancies{client: c, leaders: leaders{client: c, tasks: t}, successors: successors{client: c, tasks: t}},
		wake:      wakeup.New(), published: make(chan struct{}),
	}
}

// run scans on demand until ctx ends.
func (x *index) run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-x.wake:
			if last, outdated, _ := x.state(); outdated || last.expired() {
				x.publish(x.scan(ctx), false)
			}
		case <-ctx.Done():
		}
	}
	x.publish(&catalog{err: ctx.Err()}, true)
}

func (x *index) scan(ctx context.Context) *catalog {
	started := time.Now()
	x.mu.Lock()
	out := &catalog{generation: x.generation}
	x.mu.Unlock()
	if out.allowed, out.err = x.readable(ctx); out.err == nil {
		out.err = x.scanner.update(ctx, out.allowed)
	}
	byName := make(map[string][]*entry)
	for _, seg := range x.scanner.segments {
		for _, e := range seg.entries {
			if e.kind == queueSettings || e.kind == topicSettings || e.kind == batchSettings {
				out.settings = append(out.settings, e)
			} else {
				byName[e.name] = append(byName[e.name], e)
			}
		}
	}
	slices.SortFunc(out.settings, func(a, b *entry) int {
		return cmp.Or(strings.Compare(a.namespace, b.namespace), strings.Compare(a.name, b.name))
	})
	rest := x.interval / 2
	if out.err == nil {
		out.names = namesOf(byName, &x.holds)
		out.names.Incomplete, out.overfull = x.scanner.full, x.scanner.overfull
		took := time.Since(started)
		rest, x.took = max(rest, min(scanRest*min(took, x.took), scanRestMax)), took
		out.names.Vacancies = x.vacancies.next(ctx, x.scanner.segments, out.names)
	}
	out.expires = time.Now().Add(rest)
	return out
}

func (x *index) publish(c *catalog, final bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	close(x.published)
	x.last, x.stopped, x.published = c, final, make(chan struct{})
}

// state returns the last result, whether it is missing or forgotten, and a channel that
// is closed when there is another one.
func (x *index) state() (last *catalog, outdated bool, published <-chan struct{}) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.last, !x.stopped && (x.last == nil || x.last.generation != x.generation), x.published
}

// forget makes get wait for a scan that starts after this call.
func (x *index) forget() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.generation++
}

// get returns a recent result. If a scan is slow, or ctx ends, it returns the previous
// one. Before the first, its error is ErrScanning.
func (x *index) get(ctx context.Context) *catalog {
	for waited := false; ; waited = true {
		last, outdated, published := x.state()
		if !outdated && (waited || last.expires.IsZero() || !last.expired()) {
			return last
		}
		x.wake.Notify()
		var slow <-chan time.Time
		if !outdated {
			slow = time.After(scanWait)
		}
		select {
		case <-published:
		case <-slow:
		case <-ctx.Done():
			return cmp.Or(last, &catalog{err: fmt.Errorf("%w: %w", ErrScanning, ctx.Err())})
		}
	}
}
