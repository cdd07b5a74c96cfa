package sampler

import (
	"context"
	"sync"
	"sync/atomic"
)

// tasks owns the goroutines of a sampler.
type tasks struct {
	ctx    context.Context // ends with stop
	cancel context.CancelFunc

	mu sync.Mutex // orders start before the wait in stop
	wg sync.WaitGroup
}

func newTasks() *tasks {
	t := &tasks{}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// start runs f in a goroutine, unless the tasks have been stopped.
func (t *tasks) start(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() == nil {
		t.wg.Go(f)
	}
}

func (t *tasks) stop() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.wg.Wait()
}

// each calls read for all items, atOnce at a time, and returns the results in order. When
// ctx ends, it returns those that it has and an error. Reads in progress go on then,
// since other callers may share them.
func each[In, Out any](ctx context.Context, t *tasks, atOnce int, items []In, read func(In) Out) (out []Out, err error) {
	results := make([]atomic.Pointer[Out], len(items))
	done := make(chan struct{}, len(items))
	var taken atomic.Int64
	for range min(atOnce, len(items)) {
		t.start(func() {
			for i := int(taken.Add(1)) - 1; i < len(items) && ctx.Err() == nil && t.ctx.Err() == nil; i = int(taken.Add(1)) - 1 {
				result := read(items[i])
				results[i].Store(&result)
				done <- struct{}{}
			}
		})
	}
	for n := 0; n < len(items) && err == nil; n++ {
		select {
		case <-done:
		case <-ctx.Done():
			err = ctx.Err()
		case <-t.ctx.Done():
			err = t.ctx.Err()
		}
	}
	for i := range results {
		if result := results[i].Load(); result != nil {
			out = append(out, *result)
		}
	}
	return out, err
}
