package space

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

type drainingKey struct{}

// Draining returns the context for a transaction that ends a job or a message. The jobs and messages that the
// transaction produces have a higher limit than a producer's: see the row draining in rules.go.
func Draining(ctx context.Context) context.Context { return Replacing(ctx, Job{}) }

// Job is the job that a transaction ends.
type Job struct {
	Key    string // absolute
	Size   int
	Packed bool // other jobs share its key, which therefore stays
}

// Replacing is [Draining] for a transaction that ends a job. Some of its writes are exempt from their limit:
//
//   - Under the store's quota, writes that together are no larger than the job. The job's deletion frees as much; for a
//     packed job, only when its chunk ends.
//   - Under a prefix's quota, the same writes, if the job is below that prefix and is not packed.
//   - Under a prefix's quota, all writes to the job's own queue, because a job cannot wait for its own queue to drain.
//     The server keeps these writes within half of a prefix's reserve. It has no such bound for the store.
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

// Guard admits the writes of one queue or topic while its quotas have room. It is a view of meters that belong to the
// client, and is safe for concurrent use.
type Guard struct {
	store     *meter
	prefixes  func() (_ *meter, release func())
	namespace string
	// Beyond its limit, a write depends on all that the queue or topic holds in the store, and on its backlog in a prefix.
	all, backlog contents
	records      finishedRecords
}

// storeMeter is a client's meter of the store.
type storeMeter struct {
	once  sync.Once
	meter *meter
}

// Of returns the guard of the topic or set of batches whose data is below a prefix, in c's namespace.
func Of(c *client.Client, prefix string) *Guard {
	g := guardBelow(c, []string{prefix})
	g.records = finishedRecords{client: c, scopes: []string{layout.QueueRoot}}
	return g
}

// OfQueue returns the guard of a queue in c's namespace. The sections have the queue's data, and the first its backlog.
// They are relative to the queue's prefix, and so are those of a [Record].
func OfQueue(c *client.Client, name string, sections ...string) *Guard {
	own := layout.QueuePrefix(name)
	g := guardBelow(c.Namespace(own), sections)
	g.records = finishedRecords{client: c, scopes: []string{own + layout.QueueFinished, layout.QueueRoot}}
	return g
}

// guardBelow returns a guard with its meters.
func guardBelow(c *client.Client, prefixes []string) *Guard {
	store := client.Local[storeMeter](c)
	store.once.Do(func() { store.meter = newStoreMeter(c, c.Logger()) })
	over := shared.NewRef(c, prefixes[0], shared.Config[meter]{New: func() *meter { return newPrefixMeter(c, prefixes[0]) }})
	g := newGuard(pagesOf(c), c.Prefix(), prefixes)
	g.store = store.meter
	g.prefixes = over.Hold
	return g
}

// newGuard returns a guard that lacks its meters.
func newGuard(page pageReader, namespace string, prefixes []string) *Guard {
	name := namespace + prefixes[0]
	return &Guard{
		namespace: namespace,
		all:       contents{name: name, page: page, prefixes: prefixes, age: maxAge},
		// A pipeline moves by prefixBacklogBytes for each measurement. The size of a message omits its key.
		backlog: contents{name: name, page: page, prefixes: prefixes[:1], age: lag, overhead: keyBytes},
	}
}

// Admit returns an error that wraps [client.ErrNoSpace] if a write of size bytes exceeds both its limit and its
// allowance under a quota; see rules.go. For a prefix the error wraps a [*client.QuotaError].
// Before a refusal, it deletes the records of finished jobs that count towards the quota, in the client's namespace.
// A refusal always rests on a new measurement; close to the store's limit, Admit waits until that includes the latest writes.
// It returns nil if the usage cannot be measured or ctx ends: the write that follows reports the real problem.
func (g *Guard) Admit(ctx context.Context, size int) error {
	return g.admitWrite(ctx, newWrite(ctx, size))
}

// admitWrite asks the quotas of the prefixes, and then the store's.
func (g *Guard) admitWrite(ctx context.Context, w *write) error {
	prefixes, release := g.prefixes()
	defer release()
	err := prefixes.decide(ctx, func() error { return prefixes.admit(ctx, w, g.backlog, g.records) })
	if err != nil || w.replaces { // the store does not grow
		return err
	}
	return g.store.decide(ctx, func() error { return g.store.admit(ctx, w, g.all, g.records) })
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

// HasQuota reports whether the queue or topic is below a prefix with a quota. The caller is about to write size bytes.
func (g *Guard) HasQuota(ctx context.Context, size int) bool {
	m, release := g.prefixes()
	defer release()
	if !m.acquire(ctx) {
		return false
	}
	defer m.release()
	if m.outdated(int64(size)) {
		m.measure(ctx)
	}
	m.written += int64(size)
	return len(m.last.quotas) > 0
}

// Smallest returns the quota with the lowest limit, if there is one. The store's has no prefix. It asks the server only
// for what the client has never measured, and the next write uses that measurement too.
func (g *Guard) Smallest(ctx context.Context) (_ client.Quota, found bool) {
	prefixes, release := g.prefixes()
	defer release()
	quotas := slices.Concat(prefixes.known(ctx), g.store.known(ctx))
	if len(quotas) == 0 {
		return client.Quota{}, false
	}
	return slices.MinFunc(quotas, func(a, b client.Quota) int { return cmp.Compare(a.Limit, b.Limit) }), true
}

// Refresh repeats the measurements that are outdated.
func (g *Guard) Refresh(ctx context.Context) {
	prefixes, release := g.prefixes()
	defer release()
	prefixes.current(ctx)
	g.store.current(ctx)
}
