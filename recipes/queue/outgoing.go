package queue

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
)

// errNotEnqueued means that a middleware has returned nil, but the jobs are not in the queue.
var errNotEnqueued = errors.New("enqueue middleware returned nil without a successful call of next")

// Outgoing is a job on its way into a queue, as enqueue middleware sees it.
type Outgoing struct {
	Queue string
	// Payload and Header may be changed before next is called. Header is not nil. The limits of [Header] apply to it.
	Payload []byte
	Header  map[string]string
	// ID is set when next has returned nil, unless the job is from a Producer, Cron or an outbox.
	ID ID
}

// EnqueueFunc enqueues the jobs of one call: several for EnqueueBatch, otherwise one.
type EnqueueFunc func(ctx context.Context, jobs []*Outgoing) error

// EnqueueMiddleware wraps every way to enqueue, as [Middleware] wraps handlers. It must
// pass on the jobs that it was given, or refuse them with an error. In Enqueue and
// EnqueueBatch, next returns when the jobs are durable; in EnqueueTx, a Producer, Cron and an outbox,
// when the job is accepted. EnqueueTx and an outbox stage it only if the middleware returns nil.
type EnqueueMiddleware func(next EnqueueFunc) EnqueueFunc

// WithEnqueueMiddleware wraps the enqueues of this Queue object; the first middleware is
// the outermost. A Producer cannot pack jobs to which it adds headers.
func WithEnqueueMiddleware(m ...EnqueueMiddleware) Option {
	return func(o *options) { o.outgoing = append(o.outgoing, m...) }
}

// intercept passes jobs through the enqueue middleware to put, which returns their IDs if it knows them.
func (q *core) intercept(ctx context.Context, jobs []*producer.Job, put func(context.Context, []*producer.Job) ([]string, error)) (ids []string, err error) {
	if q.opts.outgoing == nil {
		return put(ctx, jobs)
	}
	outgoing := make([]*Outgoing, len(jobs))
	for i, j := range jobs {
		outgoing[i] = &Outgoing{Queue: q.name, Payload: j.Payload, Header: make(map[string]string)}
		maps.Copy(outgoing[i].Header, j.Header)
	}
	passed := false
	next := EnqueueFunc(func(ctx context.Context, given []*Outgoing) (err error) {
		if len(given) != len(jobs) {
			return errors.New("enqueue middleware changed the number of jobs")
		}
		changed := make([]*producer.Job, len(jobs)) // copies, since a middleware may call next again
		for i, g := range given {
			changed[i] = &producer.Job{Options: jobs[i].Options, Payload: bytes.Clone(g.Payload)}
			if changed[i].Header = nil; len(g.Header) > 0 {
				changed[i].Header = maps.Clone(g.Header)
			}
		}
		ids, err = put(ctx, changed)
		passed = err == nil
		for i, id := range ids {
			given[i].ID = ID(id)
		}
		return err
	})
	for _, m := range slices.Backward(q.opts.outgoing) {
		next = m(next)
	}
	if err = next(ctx, outgoing); err == nil && !passed {
		err = errNotEnqueued
	}
	return ids, err
}
