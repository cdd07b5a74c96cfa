// Package memo shares the result of an expensive read among callers and limits how
// often the read is repeated.
package memo

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// restFactor keeps a slow read from occupying the cluster: its result is used for at
// least this many times as long as the read took, up to restMax. The shorter of the
// last two reads counts, because a single slow one may have waited for an outage to end.
const (
	restFactor = 5
	restMax    = time.Minute
)

// restPerItem limits a read that cannot be paged to 1,000 items a second on average.
const restPerItem = time.Millisecond

// Value holds the latest result of one read. The zero Value is empty and ready to use.
type Value[T any] struct {
	// Items, if set, returns the size of a result. A large one is used for longer.
	Items func(T) int

	mu      sync.Mutex
	last    *result[T]
	loading *result[T]
}

type result[T any] struct {
	done    chan struct{}
	value   T
	err     error
	took    time.Duration // of the latest read that succeeded
	expires time.Time
}

// Get returns the latest result if it is younger than maxAge, and calls load otherwise.
// While one caller loads, the others get the previous result, or wait if there is none.
// ctx limits only that wait: load serves all callers, so it needs a context of its own.
func (v *Value[T]) Get(ctx context.Context, maxAge time.Duration, load func() (T, error)) (T, error) {
	return v.get(ctx, maxAge, timed(load))
}

// timed returns a load that reports its duration.
func timed[T any](load func() (T, error)) func() (T, time.Duration, error) {
	return func() (T, time.Duration, error) {
		start := time.Now()
		value, err := load()
		return value, time.Since(start), err
	}
}

func (v *Value[T]) get(ctx context.Context, maxAge time.Duration, load func() (T, time.Duration, error)) (T, error) {
	v.mu.Lock()
	last, r := v.last, v.loading
	switch {
	case last != nil && (r != nil || time.Now().Before(last.expires)):
		v.mu.Unlock()
		return last.value, last.err
	case r != nil:
		v.mu.Unlock()
		select {
		case <-r.done:
			return r.value, r.err
		case <-ctx.Done():
			var zero T
			return zero, ctx.Err()
		}
	}
	r = &result[T]{done: make(chan struct{}), took: restMax}
	if last != nil {
		r.took = last.took
	}
	v.loading = r
	v.mu.Unlock()

	defer v.finish(r)
	var took time.Duration
	r.value, took, r.err = load()
	if r.err == nil {
		maxAge, r.took = max(maxAge, min(restFactor*min(took, r.took), restMax)), took
		if v.Items != nil {
			maxAge = max(maxAge, time.Duration(v.Items(r.value))*restPerItem)
		}
	}
	r.expires = time.Now().Add(maxAge)
	return r.value, r.err
}

func (v *Value[T]) finish(r *result[T]) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.loading == r {
		v.last, v.loading = r, nil
	}
	close(r.done)
}

// Forget makes the next Get start a new read.
func (v *Value[T]) Forget() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.last, v.loading = nil, nil
}

// mapMax is the default of Map.Max.
const mapMax = 1024

// Map is a [Value] for each key. The zero Map is empty and ready to use.
type Map[T any] struct {
	Items func(T) int // as in Value
	Max   int         // limits the entries; 0 for 1,024

	mu     sync.Mutex
	values map[string]*Value[T]
}

// Get is [Value.Get] for one key.
func (m *Map[T]) Get(ctx context.Context, key string, maxAge time.Duration, load func() (T, error)) (T, error) {
	return m.GetTimed(ctx, key, maxAge, timed(load))
}

// GetTimed is Get for a load that reports how long its read took, because it also waits for other things.
func (m *Map[T]) GetTimed(ctx context.Context, key string, maxAge time.Duration, load func() (T, time.Duration, error)) (T, error) {
	m.mu.Lock()
	v := m.values[key]
	if v == nil {
		if m.values == nil || len(m.values) >= cmp.Or(m.Max, mapMax) {
			m.values = make(map[string]*Value[T])
		}
		v = &Value[T]{Items: m.Items}
		m.values[key] = v
	}
	m.mu.Unlock()
	return v.get(ctx, maxAge, load)
}

// Prune frees the results that expired more than a minute ago.
func (m *Map[T]) Prune() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, v := range m.values {
		v.mu.Lock()
		if v.loading == nil && v.last != nil && time.Since(v.last.expires) > restMax {
			delete(m.values, key)
		}
		v.mu.Unlock()
	}
}

// Forget makes the next Get of every key start a new read.
func (m *Map[T]) Forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values = nil
}
