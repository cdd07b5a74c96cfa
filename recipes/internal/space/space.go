// Package space stops producers before the store is full, so that a backlog of jobs or messages never keeps locks,
// sessions and consumers from writing.
//
// A producer calls [Guard.Admit] before each write of new data. Consumers do not; they use [client.WithReserve], which
// lets them drain a Latchkey store that has become full all the same.
package space

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// limitPercent is the share of the quota that producers may fill.
	limitPercent = 90
	// drainingPercent is the limit for [Draining]. A NOSPACE alarm of Latchkey clears below 95 %.
	drainingPercent = 94
	// A measurement is used for maxAge, and for at most 1/budgetShare of the quota. The tenth that producers leave free
	// therefore covers about a hundred of them that write at full speed.
	maxAge      = time.Second
	budgetShare = 1024
	// lag is how long a write may be missing from a measurement: etcd reports its size as of its last
	// batch, which it commits every 100 ms. Such a write may take up to inflation times its size there.
	lag       = 150 * time.Millisecond
	inflation = 2
	// unknownAge is the time until a server that does not report its usage is asked again.
	unknownAge = time.Minute
	// measureTimeout limits how long a member that does not respond delays a write.
	measureTimeout = time.Second
)

// Store reports its usage. A [*client.Client] is one.
type Store interface {
	Usage(ctx context.Context) (client.Usage, error)
}

type drainingKey struct{}

// Draining returns the context for a transaction that ends a job or a message. What it produces may fill 94 % of the
// quota: otherwise a backlog at the limit could never move on to the next queue of a pipeline.
func Draining(ctx context.Context) context.Context { return Replacing(ctx, 0) }

// Replacing is [Draining] for a transaction that deletes size bytes. As many are admitted however full the store is.
func Replacing(ctx context.Context, size int) context.Context {
	credit := new(atomic.Int64)
	credit.Store(int64(size))
	return context.WithValue(ctx, drainingKey{}, credit)
}

// Guard admits writes while the store has room. It starts no goroutine and is safe for concurrent use.
type Guard struct {
	store Store
	log   *slog.Logger

	lock    chan struct{} // capacity 1; protects the fields below and is held during a measurement
	usage   client.Usage  // the last measurement
	written int64         // bytes admitted since then
	expires time.Time
	warned  bool // that the quota is unknown
	// recent has the bytes admitted in the current period of length lag, which ends at rotates, and in the one before.
	recent  [2]int64
	rotates time.Time
}

// NewGuard returns a guard for the producers of one queue or topic. It warns once if it cannot learn the quota.
func NewGuard(s Store, log *slog.Logger) *Guard {
	return &Guard{store: s, log: log, lock: make(chan struct{}, 1)}
}

// Admit returns an error that wraps [client.ErrNoSpace] if a write of size bytes would fill more than 90 % of the quota.
// A refusal always rests on a new measurement; close to the limit, Admit waits until that includes the latest writes.
// It returns nil if the usage cannot be measured or ctx ends: the write that follows reports the real problem.
func (g *Guard) Admit(ctx context.Context, size int) error {
	n, percent := int64(size), int64(limitPercent)
	if credit, ok := ctx.Value(drainingKey{}).(*atomic.Int64); ok {
		if credit.Add(-n) >= 0 {
			return nil
		}
		percent = drainingPercent
	}
	select {
	case g.lock <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	defer func() { <-g.lock }()
	if !time.Now().Before(g.expires) || g.usage.Quota > 0 && (g.written > g.usage.Quota/budgetShare || !g.fits(n, percent)) {
		g.measure(ctx)
	}
	if unseen := g.unseen(); g.fits(n, percent) && !g.fits(n+unseen, percent) && backoff.Sleep(ctx, lag) {
		g.recent = [2]int64{}
		g.measure(ctx)
	}
	if !g.fits(n, percent) {
		return fmt.Errorf("%w: %d of %d bytes are in use, and producers stop at %d %% of the quota",
			client.ErrNoSpace, g.usage.Used, g.usage.Quota, percent)
	}
	g.written += n
	g.recent[0] += n
	return nil
}

// unseen returns how much the writes that a measurement may have missed can add to it.
func (g *Guard) unseen() int64 {
	if late := time.Since(g.rotates); late >= 0 {
		g.recent, g.rotates = [2]int64{0, g.recent[0]}, time.Now().Add(lag)
		if late >= lag {
			g.recent[1] = 0
		}
	}
	return (g.recent[0] + g.recent[1]) * inflation
}

func (g *Guard) fits(n, percent int64) bool {
	return g.usage.Quota == 0 || g.usage.Used+g.written+n <= g.usage.Quota/100*percent
}

func (g *Guard) measure(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	usage, err := g.store.Usage(limited)
	age := maxAge
	switch {
	case err != nil && ctx.Err() != nil:
		age = 0 // the caller gave up, which says nothing about the server
	case errors.Is(err, client.ErrPermissionDenied), errors.Is(err, client.ErrNotSupported):
		age = unknownAge
		g.warn(err.Error())
	case err == nil && usage.Quota == 0:
		g.warn("the server has no quota, or does not report it (etcd before 3.6)")
	}
	g.usage, g.written, g.expires = usage, 0, time.Now().Add(age)
}

func (g *Guard) warn(reason string) {
	if !g.warned {
		g.warned = true
		g.log.Warn("producers cannot stop before the store is full; limit the queue's length or the topic's retention", "reason", reason)
	}
}
