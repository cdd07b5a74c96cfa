package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/followups"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// workSettings is what a caller can choose about its worker.
type workSettings struct {
	name       string // of the queue, topic or set of batches
	ttl        time.Duration
	timeout    time.Duration
	isFollowUp bool
}

func (r *request) workSettings() workSettings {
	return workSettings{name: r.name, ttl: r.ttl, timeout: r.duration("timeout"), isFollowUp: r.is("follow-up", "true")}
}

// puller takes jobs from a queue, and makes deliveries of them.
type puller struct {
	agent   *Agent
	queue   *queue.Queue[[]byte]
	ttl     time.Duration
	session *client.Session
	mark    followups.Mark // nil unless the jobs are follow-ups
}

// withPuller calls f with the puller of a queue, or of a set's follow-ups. The set is then swept until f returns. ctx limits
// the preparations, and f gets pulling or a context that derives from it.
func (a *Agent) withPuller(ctx, pulling context.Context, s workSettings, f func(context.Context, *puller) error) error {
	session, done, err := a.sessions.get(ctx, s.ttl)
	if err != nil {
		return err
	}
	defer done()
	key := queueKey{name: s.name, timeout: s.timeout, session: session}
	pull := func(pulling context.Context, mark followups.Mark) error {
		return a.useQueue(ctx, key, func(q *queue.Queue[[]byte]) error {
			return f(pulling, &puller{agent: a, queue: q, ttl: s.ttl, session: session, mark: mark})
		})
	}
	if !s.isFollowUp {
		return pull(pulling, nil)
	}
	set, err := a.openSet(ctx, s.name)
	if err != nil {
		return err
	}
	key.name = batch.FollowUpQueue(s.name)
	key.mustExist = true // the set has created it, with its own settings
	return set.Run(followups.With(pulling, pull), batch.FollowUp[json.RawMessage]{})
}

// jobs yields the deliveries of a worker with that concurrency.
func (p *puller) jobs(ctx context.Context, concurrency int) iter.Seq2[*delivery, error] {
	return func(yield func(*delivery, error) bool) {
		for job, err := range p.queue.Jobs(ctx, queue.WithConcurrency(concurrency), queue.WithMiddleware(keepAtClose)) {
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(p.newDelivery(job), nil) {
				return
			}
		}
	}
}

func (p *puller) newDelivery(job *queue.Delivery[[]byte]) *delivery {
	inUse := job.Context().Value(inUseKey{}).(*sync.WaitGroup)
	inUse.Add(1)
	d := &delivery{item: jobItem(job.RawJob), ctx: job.Context(), job: &heldJob{Delivery: job}, ttl: p.ttl, session: p.session}
	d.settle = func(ctx context.Context, v verdict) error {
		inUse.Done()
		return p.agent.settleJob(ctx, p.queue, d.job, v)
	}
	if p.mark != nil {
		p.addBatch(d)
	}
	return d
}

// addBatch turns the delivery of a job into that of a follow-up. A job that is no follow-up goes to the handler of failures.
func (p *puller) addBatch(d *delivery) {
	ended, err := client.JSON[batch.Ended[json.RawMessage]]().Decode(d.job.Payload)
	d.item.Batch = newBatchStatus(ended.Status)
	if err != nil || ended.Ended.IsZero() {
		d.item.Batch.Error = fmt.Sprintf("job %s of queue %q is not the follow-up of a batch", d.job.ID, p.queue.Name())
		return
	}
	d.item.payload = newPayload(ended.Data)
	d.ctx = p.mark(d.ctx, ended.ID, string(d.job.ID))
}
