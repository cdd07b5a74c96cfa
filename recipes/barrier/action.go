package barrier

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/overrun"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Action runs on one member of a cyclic barrier, after the last arrival and before any member continues. See
// [WithAction].
type Action func(ctx context.Context, t *Trip) error

// Trip is the generation that an action completes.
type Trip struct {
	Arrival
	watch *sharedWatch
	rev   client.Revision
}

// errReplaced is why the transaction of an action was refused.
var errReplaced = errors.New("another member has taken over the action")

// Guard returns a transaction condition that is true until this run of the action ends or is superseded. Use it on the
// barrier's cluster, in any namespace.
func (t *Trip) Guard() client.Compare {
	return client.ModRevision(t.watch.keys.record).Equal(t.rev).In(t.watch.client).AsHold()
}

// Txn starts a transaction that commits only while this is the current run of the action. Otherwise Commit returns
// [ErrLost].
func (t *Trip) Txn() *client.GuardedTxn {
	return t.watch.client.Guarded(&LostError{Name: t.watch.name, Reason: errReplaced}, t.Guard())
}

// actionRun is an action that runs, or has run.
type actionRun struct {
	rev client.Revision // of the record that says so: the fencing token
	end context.CancelCauseFunc
}

// claim assigns the action to a member of this process, if one is in the trip. Otherwise another process does.
func (sw *sharedWatch) claim(ctx context.Context, v *view) (done bool, err error) {
	next := *v.rec
	var more []client.Compare
	if next.Acting == nil {
		next.Acting = &acting{trip: *v.trip(sw.gathering())}
		more = sw.complete(v)
	}
	m := sw.candidate(next.Acting.Members)
	if m == nil {
		return true, nil
	}
	next.Acting = &acting{By: m.id, trip: next.Acting.trip}
	done, err = sw.decide(ctx, v, &next, append(more, m.keyExists()))
	if done {
		now, _ := sw.current()
		sw.perform(&now)
	}
	return done, err
}

// candidate returns the first member of the trip that belongs to this process and is still active.
func (sw *sharedWatch) candidate(tripMembers []tripMember) *member {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	for _, p := range tripMembers {
		if m := sw.members[p.ID]; m != nil && m.state.active() {
			return m
		}
	}
	return nil
}

// perform runs the action if the record says that a member of this process must, and it
// has not started yet. It also finds a claim whose response was lost.
func (sw *sharedWatch) perform(v *view) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if v.rec == nil || v.rec.Acting == nil || sw.actionRun != nil && sw.actionRun.rev >= v.rev {
		return
	}
	m := sw.members[v.rec.Acting.By]
	if m == nil || m.state.ended != nil {
		return
	}
	ctx, end := context.WithCancelCause(fence.NewContext(m.ctx, sw.name, fence.Token(v.rev)))
	sw.actionRun = &actionRun{rev: v.rev, end: end}
	returned := make(chan struct{})
	if err := sw.spawn(func() { sw.run(ctx, m, v, returned) }); err != nil {
		end(err)
		return
	}
	m.actionReturned = returned
}

// run runs the action, and completes or breaks the phase, unless the record has changed meanwhile. It closes returned
// when the action has returned.
func (sw *sharedWatch) run(ctx context.Context, m *member, v *view, returned chan<- struct{}) {
	t := v.rec.Acting.trip
	trip := &Trip{Arrival: newArrival(m, v.rec, v.rev, &t), watch: sw, rev: v.rev}
	// Client.Close keeps the lease while the action runs, but does not wait forever for one that hangs.
	err := callback.Within(sw.ctx, func(context.Context) error {
		return sw.call(ctx, m.act, trip, returned)
	})
	if err != nil && (m.ctx.Err() != nil || sw.session.Err() != nil) {
		return // it was interrupted, and has not failed: another member runs it once this one is gone
	}
	next := v.next(&t)
	if err != nil {
		failed := *v.rec
		failed.Acting, failed.Broken = nil, &broken{Reason: naming.Truncate(err.Error(), reasonBytesMax), Action: true}
		next = &failed
	}
	// All members wait for this, so even a refusal is retried. The only error is the end of the watch or its client.
	_ = retry.Always(sw.ctx, nil, func() error {
		_, err := sw.decide(sw.ctx, v, next, []client.Compare{m.keyExists()}, client.OpDelete(sw.keys.arrivals, client.Prefix()))
		return err
	})
	sw.settle(nil)
}

// call calls an action, and logs the error of one that was interrupted.
func (sw *sharedWatch) call(ctx context.Context, act Action, trip *Trip, returned chan<- struct{}) (err error) {
	held := holder.Hold{Session: sw.session, Kind: "barrier", Name: sw.name, Release: func() { close(returned) }}
	ended := holder.Call(ctx, held, func() {
		err = callback.Run(func() error { return act(ctx, trip) })
	})
	if ended != nil {
		return ended
	}
	if ctx.Err() != nil && holder.Noteworthy(ctx, err) {
		reporter.For(sw.client, sw.name).Event("barrier's action has failed after its context ended", err)
	}
	return err
}

// runningAction returns a channel that is closed when the member's action has returned, or nil if none is running.
func (m *member) runningAction() <-chan struct{} {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	select {
	case <-m.actionReturned:
		return nil
	default:
		return m.actionReturned
	}
}

// awaitAction waits until the member's action has returned: once the member's key is gone, another run can start. It waits
// for at most a TTL, or after a failure for the stop time.
func (m *member) awaitAction(returned <-chan struct{}, kind exitKind) {
	session := m.watch.session
	limit := session.TTL()
	if kind == failed {
		limit = session.StopTime()
	}
	select {
	case <-returned:
	case <-time.After(limit):
		if kind == failed { // holder.Call logs an action that outlasts the TTL
			reporter.For(m.watch.client, m.watch.name).Log.Warn(overrun.Message, "stop_time", limit)
		}
	case <-session.LeaseContext().Done():
	}
}
