package barrier

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// errNoResponse is why a barrier has not started whose latest roll call has lapsed.
var errNoResponse = errors.New("the barrier was full, but a party did not respond")

// attendance is one member's part in the roll calls of its gathering phase. See "How a double barrier starts" in rollcall.go.
// Only bound may be used by other goroutines than that of run.
type attendance struct {
	member *member
	// bound is the window of the roll call that can start the barrier with the member's response, or 0 if there is none.
	bound atomic.Int64

	responded client.Revision // rollCall.At of the latest response
	lapse     *time.Timer     // fires at the end of that roll call's window
	isOver    bool            // lapse has fired
}

// run responds to roll calls until the member's wait for the start is over, or ctx ends. It returns only permanent errors.
func (a *attendance) run(ctx context.Context) error {
	m := a.member
	ctx, cancel := ctxjoin.WithCancel(ctx, m.ctx)
	defer cancel()
	a.lapse = time.NewTimer(0)
	a.lapse.Stop()
	defer a.lapse.Stop()
	for {
		v, changed := m.watch.tracker.current()
		if !m.snapshot().wait.open() {
			return nil
		}
		err := retry.Loop(ctx, m.store.logNoSpace, func() error { return a.handleRecord(ctx, &v) })
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-a.lapse.C:
			a.isOver = true
		case <-ctx.Done():
			return nil
		}
	}
}

// handleRecord does what a record asks of the member. A write that finds another record does nothing, because the watch delivers that.
func (a *attendance) handleRecord(ctx context.Context, v *view) error {
	m := a.member
	state := m.snapshot()
	if v.rec == nil || v.rec.Phase != state.wait.phase || v.rec.Broken != nil {
		return nil
	}
	call := v.rec.RollCall
	if call == nil || call.At < state.created {
		return nil
	}
	if call.Lapsed {
		a.bound.Store(0)
	}
	switch {
	case call.At != a.responded:
		return a.respond(ctx, v)
	case a.isOver && !call.Lapsed:
		return a.markLapsed(ctx, v)
	case call.Responded && call.By == m.id:
		return m.watch.settleWithin(ctx, nil)
	}
	return nil
}

// respond writes the response to the view's roll call, and takes the next step if all members have.
func (a *attendance) respond(ctx context.Context, v *view) error {
	m := a.member
	call := v.rec.RollCall
	if !call.Lapsed {
		a.bound.Store(int64(call.Window))
	}
	if ctx.Err() != nil { // after the store: a caller that gives up either finds the member bound, or prevents the response
		return retry.Why(ctx)
	}
	res, err := m.store.txn().
		If(client.ModRevision(m.store.keys.record).Equal(v.rev), m.keyExists()).
		Then(client.OpPut(m.arrivalKey, nil, client.WithLease(m.watch.session.ID()))).Then(m.store.counts()...).
		Commit(ctx)
	if errors.Is(err, client.ErrLeaseNotFound) {
		m.watch.session.Doubt() // the end of the session ends the wait
		return nil
	}
	if err != nil || !res.Succeeded {
		return err
	}
	a.responded = call.At
	a.isOver = false
	a.lapse.Reset(call.Window)
	after := view{rec: v.rec, rev: v.rev, at: res.Revision}
	m.store.count(&after, res.Results[1:])
	if after.responded < after.present {
		return nil
	}
	return m.watch.settleWithin(ctx, &after)
}

// markLapsed frees all members from their responses, so that they can give up without the cluster.
func (a *attendance) markLapsed(ctx context.Context, v *view) error {
	m := a.member
	call := *v.rec.RollCall
	call.Lapsed = true
	done, err := m.store.writeRollCall(ctx, v, call)
	if done && !call.Responded {
		reporter.For(m.watch.client, m.watch.name).Log.Warn("barrier is full, and waits for a party that does not respond", "waited", call.Window)
	}
	return err
}
