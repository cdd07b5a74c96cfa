package agent

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/demand"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// worker serves one order "work". It is a worker of the queue, or a member of the group, with the caller's name and
// concurrency.
type worker struct {
	agent       *Agent
	stream      *stream
	request     *request
	slots       *slots
	concurrency int
}

// runWorker delivers jobs or messages to the caller's free slots. It returns when the order has ended and the ends of its
// deliveries are stored (invariant 7).
func (a *Agent) runWorker(r *request, o *order) error {
	if o.Concurrency < 1 || o.Concurrency > jobsMax {
		return errInvalid.errorf("concurrency %d must be 1 to %d", o.Concurrency, jobsMax)
	}
	if r.query.Has("group") && r.is("follow-up", "true") {
		return errInvalid.errorf("parameters group and follow-up cannot be combined: a group has messages, and a batch has a follow-up")
	}
	c := r.call
	w := &worker{agent: a, stream: c.stream, request: r, slots: c.slots, concurrency: o.Concurrency}
	ctx, cancel := a.waiting(r)
	defer cancel()
	pulling, stopPulling := context.WithCancel(context.WithoutCancel(ctx)) // which would end the deliveries
	var puller sync.WaitGroup
	puller.Go(func() { c.cancel(w.pull(ctx, pulling)) })

	w.keepSlotsOpen(ctx)
	ended := context.Cause(ctx)
	if !errors.Is(ended, errWithdrawn) {
		w.stream.out.put(problemNotice(c.n, eventStopping, ended))
	}
	w.slots.taken.Wait()
	stopPulling()
	puller.Wait()
	w.forgetDeliveries()
	return ended
}

// keepSlotsOpen opens the slots whenever the caller's pings arrive, until ctx ends.
func (w *worker) keepSlotsOpen(ctx context.Context) {
	for {
		pinging := w.stream.awaitPeriod(ctx)
		if pinging == nil {
			return
		}
		period, end := ctxjoin.WithCancelCause(ctx, pinging)
		w.slots.open(period)
		<-period.Done()
		w.slots.close()
		end(nil)
	}
}

// pull fills the slots, and returns why it cannot go on. ctx ends with the order, and pulling after its last delivery.
func (w *worker) pull(ctx, pulling context.Context) (err error) {
	if group := w.request.query.Get("group"); group != "" {
		err = w.agent.withTopic(ctx, w.request, func(t *pubsub.Topic[[]byte]) error { return w.pullMessages(ctx, t.Group(group)) })
	} else {
		err = w.agent.withPuller(ctx, pulling, w.request.workSettings(), w.pullJobs)
	}
	return resumable(err)
}

// resumable makes the deletion of a running order's queue or topic a transient error. The next order creates it again, or
// is refused.
func resumable(err error) error {
	if errors.Is(err, queue.ErrNoQueue) || errors.Is(err, pubsub.ErrNoTopic) {
		return errUnavailable.errorf("%w", err)
	}
	return err
}

func (w *worker) pullJobs(pulling context.Context, from *puller) error {
	for d, err := range from.jobs(demand.With(pulling, w.slots.newMeter()), w.concurrency) {
		if err != nil {
			return err
		}
		if period := w.slots.tryTake(); period != nil {
			go w.deliver(period, d)
			continue
		}
		_ = d.settle(pulling, verdict{event: eventReleased, unsent: true}) // after an error the job is no longer this worker's
		w.slots.jobReturned()
	}
	return nil
}

// pullMessages keeps a member in the group while the caller can take messages. A member that has left keeps the messages
// that it has delivered, so the next one may run beside it.
func (w *worker) pullMessages(ctx context.Context, group *pubsub.Group[[]byte]) error {
	var members sync.WaitGroup
	defer members.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	m := member{w.request.workSettings(), group, w.concurrency}
	for {
		period := w.slots.await(ctx)
		if period == nil {
			return context.Cause(ctx)
		}
		joined, leave := ctxjoin.WithCancel(period, ctx)
		members.Go(func() {
			defer leave()
			offer := func(d *delivery) bool { return w.offerMessage(joined, d) }
			if err := w.agent.runMember(joined, leave, m, offer); err != nil && joined.Err() == nil {
				fail(err)
			}
		})
		<-joined.Done()
	}
}

// offerMessage reports whether a slot has taken the message in time.
func (w *worker) offerMessage(ctx context.Context, d *delivery) bool {
	ctx, cancel := context.WithTimeout(ctx, messagePatience)
	defer cancel()
	period := w.slots.take(ctx)
	if period == nil {
		return false
	}
	go w.deliver(period, d)
	return true
}

// deliver holds and settles a delivery that has taken a slot. The caller's verdict frees the slot, even long after a loss.
func (w *worker) deliver(period context.Context, d *delivery) {
	defer w.slots.taken.Done()
	s := w.stream
	g, err := s.keep(period, w.request, w.agent.deliveryHold(d))
	s.mu.Lock()
	defer s.mu.Unlock()
	err = cmp.Or(err, g.refusal)
	switch {
	case g.n == 0: // the caller never had it
		w.slots.add(1)
	case g.loss == nil && !g.hasVerdict:
		g.loss = errDecidedElsewhere
		s.out.put(lossNotice(g.n, g.loss), nil)
	case g.loss == nil && err != nil:
		s.reportVerdict(g, err)
	}
}

var errDecidedElsewhere = errors.New("another request has finished it by its receipt")

// forgetDeliveries removes the lost deliveries whose handlers are still running.
func (w *worker) forgetDeliveries() {
	s := w.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, g := range s.grants {
		if g.call == w.request.call {
			delete(s.grants, n)
		}
	}
}
