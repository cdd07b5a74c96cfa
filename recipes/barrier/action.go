package barrier

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Action runs on one member of a cyclic barrier, after the last arrival and before any member continues. See
// [WithAction].
type Action func(ctx context.Context, t *Trip) error

// Trip is the generation that an action completes.
type Trip struct {
	Arrival
	room *room
	rev  client.Revision
}

// errReplaced is why the transaction of an action was refused.
var errReplaced = errors.New("another member has taken over the action")

// Guard returns a transaction condition that is true until this run of the action ends or is superseded. Use it on the
// barrier's cluster, in the namespace of the barrier's client.
func (t *Trip) Guard() client.Compare { return client.ModRevision(t.room.keys.record).Equal(t.rev) }

// Txn starts a transaction that commits only while this is the current run of the action. Otherwise Commit returns
// [ErrLost].
func (t *Trip) Txn() *client.GuardedTxn {
	return t.room.client.Guarded(&LostError{Name: t.room.name, Reason: errReplaced}, t.Guard())
}

// stage is an action that runs, or has run.
type stage struct {
	rev client.Revision // of the record that says so: the fencing token
	end context.CancelCauseFunc
}

// claim makes one of our members the one that runs the action, if we have one that
// takes part. Otherwise it is up to another process, which sees the same.
func (r *room) claim(ctx context.Context, v *view) (done bool, err error) {
	next := *v.rec
	var more []client.Compare
	if next.Acting == nil {
		next.Acting = &acting{trip: trip{At: v.at, Members: v.places(r.gathering())}}
		more = r.complete(v)
	}
	m := r.candidate(next.Acting.Members)
	if m == nil {
		return true, nil
	}
	next.Acting = &acting{By: m.id, trip: next.Acting.trip}
	if done, err = r.decide(ctx, v, &next, append(more, m.isOurs())); done {
		now, _ := r.now()
		r.perform(&now)
	}
	return done, err
}

// candidate returns the first of our members among the places.
func (r *room) candidate(places []place) *member {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range places {
		if m := r.members[p.ID]; m != nil && m.ctx.Err() == nil && m.token != 0 {
			return m
		}
	}
	return nil
}

// perform runs the action if the record says that one of our members has to, and it
// does not yet. It also finds a claim whose answer was lost.
func (r *room) perform(v *view) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if v.rec == nil || v.rec.Acting == nil || r.stage != nil && r.stage.rev >= v.rev {
		return
	}
	m := r.members[v.rec.Acting.By]
	if m == nil || m.ctx.Err() != nil {
		return
	}
	ctx, end := context.WithCancelCause(fence.NewContext(m.ctx, r.name, fence.Token(v.rev)))
	r.stage = &stage{rev: v.rev, end: end}
	if err := r.spawn(func() { r.run(ctx, m, v) }); err != nil {
		end(err)
	}
}

// run runs the action, and ends the phase accordingly, unless somebody else has it
// by now.
func (r *room) run(ctx context.Context, m *member, v *view) {
	t := v.rec.Acting.trip
	trip := &Trip{Arrival: newArrival(m, v.rec, v.rev, &t), room: r, rev: v.rev}
	// An action that hangs must not keep the client from closing.
	err := callback.Within(r.ctx, func(context.Context) error { return m.act(ctx, trip) })
	if err != nil && m.ctx.Err() != nil {
		return // it was interrupted, and has not failed: another member runs it once this one is gone
	}
	next := v.next(&t)
	if err != nil {
		failed := *v.rec
		failed.Acting, failed.Broken = nil, &broken{Reason: naming.Truncate(err.Error(), reasonBytesMax), Action: true}
		next = &failed
	}
	// All members wait for this, so even a refusal is retried. The only error is the end of the room or its client.
	_ = retry.Always(r.ctx, nil, func() error {
		_, err := r.decide(r.ctx, v, next, []client.Compare{m.isOurs()}, client.OpDelete(r.keys.arrivals, client.Prefix()))
		return err
	})
	r.settle(nil)
}
