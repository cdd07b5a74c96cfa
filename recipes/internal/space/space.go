// Package space stops producers before the store is full, so that a backlog of jobs or messages never keeps locks,
// sessions and consumers from writing.
//
// All producers may fill 90 % of the quota. Beyond that only a queue or topic that holds little takes more, so that one
// application's backlog does not stop the others; see holding.go. The quotas of prefixes apply too; see quotas.go.
//
// A producer calls [Guard.Admit] before each write of new data. Consumers do not; they use [client.WithReserve], which
// lets them drain a Latchkey store that has become full all the same.
package space

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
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
func Draining(ctx context.Context) context.Context { return Replacing(ctx, Job{}) }

// Job is the job that a transaction ends.
type Job struct {
	Key    string // absolute
	Size   int
	Packed bool // other jobs share its key, which therefore stays
}

// Replacing is [Draining] for a transaction that ends a job. As many bytes as that has are admitted however full the store is.
func Replacing(ctx context.Context, job Job) context.Context {
	r := &replaced{job: job}
	r.credit.Store(int64(job.Size))
	return context.WithValue(ctx, drainingKey{}, r)
}

// replaced is what a draining transaction ends.
type replaced struct {
	job    Job
	credit atomic.Int64 // its size, less the writes that the transaction has asked to admit
}

// IsDraining reports whether ctx is that of a transaction that ends a job or a message.
func IsDraining(ctx context.Context) bool { return ctx.Value(drainingKey{}) != nil }

// Guard admits the writes of one queue or topic while the store has room. It starts no goroutine and is safe for concurrent use.
type Guard struct {
	*meter
	contents contents    // the zero value gets no room beyond the common limit
	quotas   *quotaMeter // nil if it has no prefix
}

// meter follows the store's usage for all guards of a client.
type meter struct {
	store Store
	log   *slog.Logger

	lock    chan struct{} // capacity 1; protects the fields below and is held while they are read from the store
	usage   client.Usage  // the last measurement
	written int64         // bytes admitted since then
	expires time.Time
	advised bool // that the quota is unknown
	// recent has the bytes admitted in the current period of length lag, which ends at rotates, and in the one before.
	recent  [2]int64
	rotates time.Time
	// holdings has, by contents.name, the queues and topics that were measured lately.
	holdings map[string]*holding
}

// clientMeter is the meter of a client.
type clientMeter struct {
	once  sync.Once
	meter *meter
}

// Of returns the guard of the queue or topic whose data is below the prefixes, in c's namespace. The first has its backlog.
// The guards of a client share their measurements of the store.
func Of(c *client.Client, prefixes ...string) *Guard {
	own := client.Local[clientMeter](c)
	own.once.Do(func() { own.meter = NewGuard(c, c.Logger()).meter })
	backlog := contents{name: c.Prefix() + prefixes[0], page: pagesOf(c), prefixes: prefixes[:1]}
	return &Guard{
		meter:    own.meter,
		contents: contents{name: backlog.name, page: pagesOf(c), prefixes: prefixes},
		quotas:   newQuotaMeter(backlog, func(ctx context.Context) ([]client.Quota, error) { return quotasOver(ctx, c, prefixes[0]) }),
	}
}

// NewGuard returns a guard that knows only the common limit. It warns once if it cannot learn the quota.
func NewGuard(s Store, log *slog.Logger) *Guard {
	return &Guard{meter: &meter{store: s, log: log, lock: make(chan struct{}, 1), holdings: make(map[string]*holding)}}
}

// Admit returns an error that wraps [client.ErrNoSpace] if a write of size bytes would fill more than 90 % of the quota, and
// the queue or topic does not hold little.
// A refusal always rests on a new measurement of the store; close to the limit, Admit waits until that includes the latest writes.
// It returns nil if the usage cannot be measured or ctx ends: the write that follows reports the real problem.
// The same holds for the quota of a prefix.
func (g *Guard) Admit(ctx context.Context, size int) error {
	return g.admitWrite(ctx, newWrite(ctx, size))
}

// write is a write that asks for room.
type write struct {
	size      int64
	draining  bool
	jobKey    string // Job.Key of the job that its transaction ends
	moves     bool   // the end of that job frees at least size bytes
	fitsStore bool   // the job that ends is at least as large
}

func newWrite(ctx context.Context, size int) *write {
	r, draining := ctx.Value(drainingKey{}).(*replaced)
	w := &write{size: int64(size), draining: draining}
	if !draining {
		return w
	}
	w.fitsStore = r.credit.Add(-w.size) >= 0
	w.jobKey = r.job.Key
	w.moves = w.fitsStore && !r.job.Packed
	return w
}

// percent returns the share of a quota that w may fill.
func (w *write) percent() int64 {
	if w.draining {
		return drainingPercent
	}
	return limitPercent
}

// admitWrite asks the quotas of the prefixes, and then the store's.
func (g *Guard) admitWrite(ctx context.Context, w *write) error {
	if err := g.quotas.admit(ctx, w); err != nil || w.fitsStore {
		return err
	}
	return g.admit(ctx, w.size, w.percent())
}

// Admission is called before each commit of a staged write, and returns an error while that has no room.
type Admission func(context.Context) error

// Admitted is the Admission of a write that has room.
func Admitted(context.Context) error { return nil }

// AdmitStaged is Admit for a write that is staged in the transaction of ctx. If that ends a job or a message, a refusal
// is left to the commit, which is repeated without the handler.
func (g *Guard) AdmitStaged(ctx context.Context, size int) (Admission, error) {
	w := newWrite(ctx, size)
	refusal := g.admitWrite(ctx, w)
	if refusal == nil || !w.draining {
		return Admitted, refusal
	}
	return func(ctx context.Context) error {
		if refusal != nil {
			refusal = g.admitWrite(ctx, w)
		}
		return refusal
	}, nil
}

// errMeasuring means that the measurement of a holding needs another step.
var errMeasuring = errors.New("measurement is unfinished")

// admit admits n bytes if they fit into a share of the quota. It releases the lock between the steps of a measurement,
// so that a large queue or topic does not block the client's others.
func (g *Guard) admit(ctx context.Context, n, percent int64) error {
	for {
		if err := g.tryAdmit(ctx, n, percent); !errors.Is(err, errMeasuring) {
			return err
		}
	}
}

// tryAdmit decides under the lock, or returns errMeasuring.
func (g *Guard) tryAdmit(ctx context.Context, n, percent int64) error {
	select {
	case g.lock <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	defer func() { <-g.lock }()
	if !time.Now().Before(g.expires) || g.usage.Quota > 0 && (g.written > g.usage.Quota/budgetShare || !g.fits(n, 0, percent)) {
		g.measure(ctx)
	}
	again := g.reviseHolding(ctx, n, percent)
	if unseen := g.unseen(); g.fits(n, 0, percent) && !g.fits(n, unseen, percent) && backoff.Sleep(ctx, lag) {
		g.recent = [2]int64{}
		g.measure(ctx)
		again = g.reviseHolding(ctx, n, percent)
	}
	if again {
		return errMeasuring
	}
	if !g.fits(n, 0, percent) {
		return fmt.Errorf("%w: %d of %d bytes are in use, and producers stop at %d %% of the quota unless their queue or topic holds less than %d bytes",
			client.ErrNoSpace, g.usage.Used, g.usage.Quota, percent, max(0, g.allowance(0)-n))
	}
	g.written += n
	g.recent[0] += n
	if h := g.holdings[g.contents.name]; h != nil {
		h.written += n
	}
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

// fits reports whether the last measurements leave room for n bytes, if the store has grown by unseen bytes more.
func (g *Guard) fits(n, unseen, percent int64) bool {
	if g.usage.Quota == 0 || g.usage.Used+g.written+unseen+n <= g.usage.Quota/100*percent {
		return true
	}
	h := g.holdings[g.contents.name]
	return h.current() && !h.unfinished() && h.bytes+h.written+n <= g.allowance(unseen)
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
		g.advise(err.Error())
	case err == nil && usage.Quota == 0:
		g.advise("the server has no quota, or does not report it (etcd before 3.6)")
	}
	g.usage, g.written, g.expires = usage, 0, time.Now().Add(age)
}

// advise logs once that the guard has no effect. It is no warning, since nothing has failed.
func (g *Guard) advise(reason string) {
	if !g.advised {
		g.advised = true
		g.log.Info("producers cannot stop before the store is full; limit the queue's length or the topic's retention", "reason", reason)
	}
}
