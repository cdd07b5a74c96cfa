package attempt

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// drainTimeout is how long an isolated call waits for the running ones. Then it starts beside them.
const drainTimeout = 30 * time.Second

// Gate admits the handler calls of one client. It lets one call run while the others wait, so that a crash identifies
// that call. It is safe for concurrent use.
//
// Invariants:
//
//  1. Every wait has a time limit, so handlers that hang or depend on each other cause no deadlock.
//  2. The calls that have waited for one isolated call start before the next one.
//  3. A call that hangs delays only one isolated call.
type Gate struct {
	mu     sync.Mutex // protects latest, and the fields of the batches
	latest *batch
}

// batch is the calls that arrive between two isolated calls.
type batch struct {
	open    chan struct{} // closed when they may start
	calls   int           // waiting or running
	drained chan struct{} // nil until an isolated call waits; closed when no calls are left
}

// GateOf returns the gate of a client, which all its namespaces share.
func GateOf(c *client.Client) *Gate { return client.Local[Gate](c) }

// join adds a call to the latest batch. The caller holds mu.
func (g *Gate) join() *batch {
	if g.latest == nil {
		g.latest = &batch{open: make(chan struct{})}
		close(g.latest.open)
	}
	g.latest.calls++
	return g.latest
}

func (g *Gate) leave(b *batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	b.calls--
	if b.calls == 0 && b.drained != nil {
		close(b.drained)
	}
}

// Enter waits until an ordinary call may start, or ctx ends. In both cases leave must be called once.
func (g *Gate) Enter(ctx context.Context) (leave func()) {
	g.mu.Lock()
	b := g.join()
	g.mu.Unlock()
	select {
	case <-b.open:
	case <-ctx.Done():
	}
	return func() { g.leave(b) }
}

// Paused returns nil if an ordinary call may start now, and otherwise a channel that is closed when the pause ends.
func (g *Gate) Paused() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.latest == nil {
		return nil
	}
	select {
	case <-g.latest.open:
		return nil
	default:
		return g.latest.open
	}
}

// Isolate keeps further calls from starting, and waits for the running ones or until ctx ends. Calls start again when
// leave is called, or limit after Isolate has returned. The caller runs one isolated call at a time.
func (g *Gate) Isolate(ctx context.Context, limit time.Duration) (leave func()) {
	later := &batch{open: make(chan struct{})}
	g.mu.Lock()
	earlier := g.join()
	earlier.drained = make(chan struct{})
	g.latest = later
	g.mu.Unlock()
	g.leave(earlier)
	select {
	case <-earlier.drained:
	case <-time.After(drainTimeout):
	case <-ctx.Done():
	}
	return ReleaseWithin(limit, func() { close(later.open) })
}

// ReleaseWithin calls release once: when the returned function is called, or after d if that is earlier.
func ReleaseWithin(d time.Duration, release func()) func() {
	timer := time.AfterFunc(d, release)
	return func() {
		if timer.Stop() {
			release()
		}
	}
}
