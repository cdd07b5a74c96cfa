package queue

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

// errNotEnqueued: a middleware has returned nil, but the jobs are not in the queue.
var errNotEnqueued = errors.New("enqueue middleware returned nil without a successful call of next")

// Outgoing is a job on its way into a queue, as enqueue middleware sees it.
type Outgoing struct {
	Queue string
	// Payload and Header may be changed before next is called. Header is not nil.
	Payload []byte
	Header  map[string]string
	// ID is set when next has returned nil, unless the job is from a Producer or Cron.
	ID ID
}

// EnqueueFunc enqueues the jobs of one call: several for EnqueueBatch, otherwise one.
type EnqueueFunc func(ctx context.Context, jobs []*Outgoing) error

// EnqueueMiddleware wraps every way to enqueue, as [Middleware] wraps handlers. It must
// pass on the jobs that it was given, or refuse them with an error. In Enqueue and
// EnqueueBatch, next returns when the jobs are durable; in EnqueueTx, when the job is
// staged; in a Producer and in Cron, when it is accepted.
type EnqueueMiddleware func(next EnqueueFunc) EnqueueFunc

// WithEnqueueMiddleware wraps the enqueues of this Queue object; the first middleware is
// the outermost. A Producer cannot pack jobs to which it adds headers.
func WithEnqueueMiddleware(m ...EnqueueMiddleware) Option {
	return func(o *options) { o.outgoing = append(o.outgoing, m...) }
}

// intercept passes requests through the enqueue middleware to put, which returns their
// ids if it knows them.
func (q *core) intercept(ctx context.Context, reqs []*request, put func(context.Context, []*request) ([]ID, error)) ([]ID, error) {
	jobs := make([]*Outgoing, len(reqs))
	for i, r := range reqs {
		jobs[i] = &Outgoing{Queue: q.name, Payload: r.payload, Header: make(map[string]string)}
		maps.Copy(jobs[i].Header, r.opts.header)
	}
	var ids []ID
	var passed bool
	next := EnqueueFunc(func(ctx context.Context, given []*Outgoing) (err error) {
		if len(given) != len(reqs) {
			return errors.New("enqueue middleware changed the number of jobs")
		}
		changed := make([]*request, len(reqs)) // copies, since a middleware may call next again
		for i, j := range given {
			r := *reqs[i]
			r.payload, r.opts.header, changed[i] = j.Payload, nil, &r
			if len(j.Header) > 0 {
				r.opts.header = maps.Clone(j.Header)
			}
		}
		ids, err = put(ctx, changed)
		passed = err == nil
		for i, id := range ids {
			given[i].ID = id
		}
		return err
	})
	for _, m := range slices.Backward(q.opts.outgoing) {
		next = m(next)
	}
	err := next(ctx, jobs)
	if err == nil && !passed {
		err = errNotEnqueued
	}
	return ids, err
}

// send enqueues the requests of Enqueue or EnqueueBatch, through middleware and hooks.
func (q *core) send(ctx context.Context, reqs []*request, atomic bool) ([]ID, error) {
	if q.opts.outgoing == nil {
		return q.sendObserved(ctx, reqs, atomic)
	}
	return q.intercept(ctx, reqs, func(ctx context.Context, reqs []*request) ([]ID, error) {
		return q.sendObserved(ctx, reqs, atomic)
	})
}

// sendTx stages the request of EnqueueTx, through middleware and hooks.
func (q *core) sendTx(tx *client.Tx, r *request) (ID, error) {
	if q.opts.outgoing == nil {
		return q.stageObserved(tx.Context(), tx, r)
	}
	ids, err := q.intercept(tx.Context(), []*request{r}, func(ctx context.Context, reqs []*request) ([]ID, error) {
		id, err := q.stageObserved(ctx, tx, reqs[0])
		return []ID{id}, err
	})
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// accept passes a request that is enqueued later through the middleware to take.
func (q *core) accept(ctx context.Context, r *request, take func(context.Context, *request) error) error {
	_, err := q.intercept(ctx, []*request{r}, func(ctx context.Context, reqs []*request) ([]ID, error) {
		return nil, take(ctx, reqs[0])
	})
	return err
}
