package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// batchJobsMax limits the jobs that one request adds to a batch.
const batchJobsMax = 2048

var errNotSealed = errors.New("the caller has not sealed the batch")

type batchSet = batch.Set[json.RawMessage]

// creator is [batch.Set.Create] or [batch.Set.Start].
type creator func(ctx context.Context, id string, data json.RawMessage, fill func(*batch.Batch) error) error

// heldBatch is a call of a creator, whose function fill lasts until the caller's verdict.
type heldBatch struct {
	// batch is nil if an earlier attempt of the caller's job has sealed the batch. Nothing is added then.
	batch   *batch.Batch
	adding  sync.RWMutex // is read-locked by each request that adds, and locked to end fill
	refused refusals
	filled  chan error // takes the result of fill
	created chan error // has the result of the creator
}

// beginBatch returns once create has called fill, or has returned.
func beginBatch(ctx context.Context, create creator, id string, data json.RawMessage) (*heldBatch, error) {
	b := &heldBatch{filled: make(chan error, 1), created: make(chan error, 1)}
	opened := make(chan *batch.Batch)
	go func() {
		b.created <- create(ctx, id, data, func(open *batch.Batch) error {
			opened <- open
			return <-b.filled
		})
	}()
	select {
	case b.batch = <-opened:
		return b, nil
	case err := <-b.created:
		b.created <- err
		return b, err
	}
}

// end lets fill return, and returns the result of the creator. A refused job makes fill fail. It must be called once.
func (b *heldBatch) end(result error) error {
	b.adding.Lock()
	defer b.adding.Unlock()
	b.filled <- cmp.Or(result, b.refused.check())
	return <-b.created
}

// createBatch holds a batch while its caller adds the jobs.
func (a *Agent) createBatch(r *request) error {
	data, err := r.batchData()
	if err != nil {
		return err
	}
	waiting, cancel := a.waiting(r)
	defer cancel()
	create, handling, err := a.batchCreator(waiting, r)
	if err != nil {
		return cause(waiting, err)
	}
	session, done, err := a.sessions.getLive(waiting, r.ttl)
	if err != nil {
		return cause(waiting, err)
	}
	defer done()
	ctx, end := ctxjoin.WithCancelCause(caller.With(handling, r.caller), session.Context())
	stopWaiting := context.AfterFunc(waiting, func() { end(context.Cause(waiting)) })
	b, err := beginBatch(ctx, create, r.query.Get("id"), data)
	stopWaiting()
	if err != nil {
		defer end(nil)
		return cmp.Or(context.Cause(waiting), lossOf(handling), err)
	}
	h := &hold{ctx: ctx, batch: b, ttl: r.ttl, session: session}
	h.abandon = func(error) {
		end(errNotSealed)
		_ = b.end(errNotSealed)
	}
	h.finish = func(finishing context.Context, v verdict) error {
		if v.event != eventSealed {
			h.abandon(nil)
			return nil
		}
		defer end(nil)
		defer context.AfterFunc(finishing, func() { end(context.Cause(finishing)) })()
		err := b.end(nil)
		if err != nil && handling.Err() != nil {
			return asRecipeError(lossOf(handling))
		}
		return asRecipeError(err)
	}
	return a.keepOwn(r, h)
}

// lossOf returns the error for a request whose handler has lost its job or message, or nil.
func lossOf(handling context.Context) error {
	if handling.Err() == nil {
		return nil
	}
	return outcome{eventLost, context.Cause(handling)}.refusal()
}

func (r *request) batchData() (json.RawMessage, error) {
	if err := r.require("id"); err != nil {
		return nil, err
	}
	if len(r.body) == 0 {
		return json.RawMessage("null"), nil
	}
	return decodeJSON(r.body)
}

// batchCreator returns Start with a handler's context if the request names a job or message, and otherwise Create.
func (a *Agent) batchCreator(ctx context.Context, r *request) (creator, context.Context, error) {
	set, err := a.openSet(ctx, r.name, r.batchOptions()...)
	if err != nil {
		return nil, nil, err
	}
	if !r.query.Has("job") {
		return set.Create, context.Background(), nil
	}
	held, err := a.receipts.findHeld(r.query.Get("job"))
	if err != nil {
		return nil, nil, err
	}
	if held.hold.first.item == nil {
		return nil, nil, errInvalid.errorf("parameter job=%q must be the receipt of a job or message", held.id)
	}
	return set.Start, held.hold.ctx, nil
}

func (r *request) batchOptions() (opts []batch.Option) {
	if r.is("allow-retry", "true") {
		opts = append(opts, batch.AllowRetry())
	}
	if r.query.Has("keep") {
		opts = append(opts, batch.WithKeep(r.duration("keep")))
	}
	if r.query.Has("seal-timeout") {
		opts = append(opts, batch.WithSealTimeout(r.duration("seal-timeout")))
	}
	return opts
}

func (a *Agent) openSet(ctx context.Context, name string, opts ...batch.Option) (*batchSet, error) {
	ctx, cancel := context.WithTimeout(ctx, a.client.RequestTimeout())
	defer cancel()
	return batch.Open[json.RawMessage](ctx, a.client, name, opts...)
}

// addToBatch adds jobs to a held batch, or to the batch of a held job.
func (a *Agent) addToBatch(r *request) error {
	items, err := r.batchItems()
	if err != nil {
		return err
	}
	held, err := a.receipts.findHeld(r.query.Get("batch"))
	if err != nil {
		return err
	}
	switch h := held.hold; {
	case h.batch != nil && !r.query.Has("set"):
		err = a.addToHeldBatch(r, held, items)
	case h.job != nil && r.query.Has("set"):
		err = a.addToJobsBatch(r, held, items)
	default:
		err = errInvalid.errorf("parameter batch=%q must be the receipt of a batch, or with the parameter set that of a job", held.id)
	}
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

func (a *Agent) addToHeldBatch(r *request, held *receipt, items []batch.Item[[]byte]) error {
	b := held.hold.batch
	b.adding.RLock()
	defer b.adding.RUnlock()
	if err := held.checkHeld(); err != nil || b.batch == nil {
		return err
	}
	if err := a.addAll(r, held, b.batch, items); err != nil {
		return err
	}
	b.refused.remove(r.name, items)
	return nil
}

func (a *Agent) addToJobsBatch(r *request, held *receipt, items []batch.Item[[]byte]) error {
	set, err := a.openSet(r.Context(), r.query.Get("set"))
	if err != nil {
		return err
	}
	return a.addAll(r, held, set.Of(held.hold.job.RawJob), items)
}

// addAll adds jobs while a hold lasts.
func (a *Agent) addAll(r *request, held *receipt, b *batch.Batch, items []batch.Item[[]byte]) error {
	ctx, cancel := ctxjoin.WithCancel(r.Context(), held.hold.ctx)
	defer cancel()
	err := a.withQueue(ctx, r, func(q *queue.Queue[[]byte]) error { return batch.AddAll(ctx, b, q, items...) })
	if err != nil {
		return cmp.Or(held.checkHeld(), err)
	}
	return nil
}

// batchItems returns the jobs of an order, or else the one job of the parameter key and the body.
func (r *request) batchItems() ([]batch.Item[[]byte], error) {
	opts, err := r.jobOptions()
	if err = cmp.Or(r.require("batch"), err); err != nil {
		return nil, err
	}
	if r.jobs == nil {
		return []batch.Item[[]byte]{{Key: r.query.Get("key"), Value: r.body, Opts: opts}}, r.require("key")
	}
	if len(r.jobs) > batchJobsMax {
		return nil, errTooLarge.errorf("the request has %d jobs; the limit is %d", len(r.jobs), batchJobsMax)
	}
	items := make([]batch.Item[[]byte], len(r.jobs))
	for i, job := range r.jobs {
		if job.Key == nil {
			return nil, errInvalid.errorf("job %d of the request has no key; each job of a batch needs one", i)
		}
		value, err := job.body()
		if err != nil {
			return nil, err
		}
		items[i] = batch.Item[[]byte]{Key: *job.Key, Value: value, Opts: opts}
	}
	return items, nil
}
