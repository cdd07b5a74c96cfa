package sweep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

const (
	// sweepsMax limits the sweeps that run at once. With more than one, a large batch does not delay the small ones.
	sweepsMax       = 4
	problemBytesMax = 512
)

// tracker sweeps each open batch in a goroutine, until the batch has ended.
type tracker struct {
	sweeper *Sweeper
	slots   *semaphore.Weighted
	wg      sync.WaitGroup

	mu       sync.Mutex
	batches  map[store.Ref]*tracked
	problems map[store.Ref]string // the errors of the last sweeps that need an operator
}

type tracked struct {
	header client.Revision // guarded by tracker.mu
	wake   chan struct{}
}

func newTracker(s *Sweeper) *tracker {
	return &tracker{
		sweeper:  s,
		slots:    semaphore.NewWeighted(sweepsMax),
		batches:  make(map[store.Ref]*tracked),
		problems: make(map[store.Ref]string),
	}
}

// update starts to sweep new batches, and ends the pause of those whose header has changed.
func (t *tracker) update(ctx context.Context, open map[store.Ref]client.Revision) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ref, header := range open {
		b := t.batches[ref]
		switch {
		case b == nil:
			wake := make(chan struct{}, 1)
			t.batches[ref] = &tracked{header: header, wake: wake}
			t.wg.Go(func() { t.follow(ctx, ref, wake) })
		case b.header != header:
			b.header = header
			select {
			case b.wake <- struct{}{}:
			default:
			}
		}
	}
}

func (t *tracker) follow(ctx context.Context, ref store.Ref, wake <-chan struct{}) {
	defer t.forget(ref)
	sleep := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-wake:
		case <-ctx.Done():
		}
		return false
	}
	p := progress{changed: time.Now()}
	for t.slots.Acquire(ctx, 1) == nil {
		err := t.sweeper.step(ctx, ref, &p)
		t.slots.Release(1)
		if ctx.Err() != nil || !p.last.IsOpen() || errors.Is(err, store.ErrNotFound) {
			return
		}
		if err != nil {
			t.sweeper.trouble(ref, &p, err)
		}
		t.note(ref, p.idOr(ref), err)
		t.sweeper.rest(ctx, ref, &p, sleep)
	}
}

// note records the result of a sweep.
func (t *tracker) note(ref store.Ref, id string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err == nil:
		delete(t.problems, ref)
	case !(errclass.Transient &^ errclass.Full).Has(err):
		t.problems[ref] = layout.TruncateText(fmt.Sprintf("batch %.64q: %v", id, err), problemBytesMax)
	}
}

func (t *tracker) forget(ref store.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.batches, ref)
	delete(t.problems, ref)
}

// problem returns why one of the batches cannot be swept, or "".
func (t *tracker) problem() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.problems) == 0 {
		return ""
	}
	return slices.Min(slices.Collect(maps.Values(t.problems)))
}

// wait returns when all goroutines have ended, after the context of update has.
func (t *tracker) wait() { t.wg.Wait() }
