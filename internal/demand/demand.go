// Package demand lets the agent tell a queue's Jobs how many jobs to start. The loop over Jobs asks for one job at a time,
// which is too slow for a loop that only passes its jobs on to many handlers. Such a loop does not wait for Ack either, so
// its completions share transactions as those of Run do.
package demand

import (
	"context"
	"sync"
)

// Meter counts the jobs that are wanted and have not started. Each job that a loop is given takes one from the count. The
// zero value wants none. A Meter serves one loop, and is safe for concurrent use.
type Meter struct {
	mu     sync.Mutex // protects what follows
	early  int        // what was added before Connect
	worker func(n int)
}

// Add changes the count by n, which may be negative. A job that is already on its way to the loop still arrives.
func (m *Meter) Add(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.worker == nil {
		m.early += n
		return
	}
	m.worker(n)
}

// Connect passes the count, and each later change, to the loop's worker. want must not block.
func (m *Meter) Connect(want func(n int)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.worker = want
	want(m.early)
}

type contextKey struct{}

// With returns a context with which Jobs starts only the jobs that m wants.
func With(ctx context.Context, m *Meter) context.Context {
	return context.WithValue(ctx, contextKey{}, m)
}

// Of returns the meter of [With], or nil.
func Of(ctx context.Context) *Meter {
	m, _ := ctx.Value(contextKey{}).(*Meter)
	return m
}
