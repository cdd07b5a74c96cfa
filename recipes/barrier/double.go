package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Double is a barrier around a piece of work: no member starts until all have entered, and none continues until all
// have finished. It has no state of its own: all Double values with the same name, in any process, are the same
// barrier. It is safe for concurrent use, and each Enter adds one member.
type Double struct{ base }

// NewDouble returns the named double barrier, for 1 to 4096 parties, without contacting the cluster. If an argument is
// invalid, or is [WithAction], every call returns an error.
func NewDouble(c *client.Client, name string, parties int, opts ...Option) *Double {
	return &Double{newBase(c, name, terms{Recipe: double, Parties: int64(parties)}, newOptions(options{}, opts))}
}

// Enter waits until all parties have entered, and returns this member's handle. If a generation is already inside, it
// waits for the next one.
//
// ctx applies only to the wait. An Enter that gives up leaves no key; a request still in flight is undone in the
// background. For the other members that counts as a loss, and the loss policy applies.
//
// Errors include ctx's error (with [ErrFull] if there was no room), [ErrBroken] if a member was lost, [ErrLost] if this
// one was, [ErrConflict], [ErrName], [ErrParties], and the client's errors that waiting cannot resolve.
func (d *Double) Enter(ctx context.Context) (*Inside, error) {
	span := reporter.Wait(ctx, d.client, d.name)
	m, w, err := d.join(ctx, true)
	span.End(err)
	if err != nil {
		return nil, err
	}
	return &Inside{
		member: m, phase: w.then.rec.Phase, left: make(chan struct{}),
		arrival: newArrival(m, &record{terms: d.terms, Phase: w.phase}, w.then.rev, w.trip()),
		ctx:     fence.NewContext(m.ctx, d.name, fence.Token(w.then.rev)),
	}, nil
}

// Inside is a member that has entered a double barrier. It is safe for concurrent use.
type Inside struct {
	member  *member
	phase   uint64
	arrival Arrival
	ctx     context.Context

	leave sync.Once
	left  chan struct{} // closed when all have left, or that will never be
	err   error         // readable once left is closed
}

// Arrival returns the members that are inside, and this member's index among them.
func (in *Inside) Arrival() Arrival { return in.arrival }

// Token returns the fencing token of the generation: the same for all members, and
// larger than that of every earlier one.
func (in *Inside) Token() fence.Token { return in.arrival.Token }

// Key returns the key of this member, without the client's namespace.
func (in *Inside) Key() string { return in.member.key }

// Context returns a context that lasts while the member is inside. Its cause is [ErrLeft] after Leave, a [*BrokenError]
// if another member is lost under the policy Break, or a [*LostError] if this member is lost. In that case it ends
// before the others see the loss, unless the key was deleted by hand. It carries the token (see [fence.FromContext])
// and the values of Enter's context.
func (in *Inside) Context() context.Context { return in.ctx }

// Valid reports whether the membership is intact, as far as this process knows. It is a cheap, local call; make it
// right before each side effect.
func (in *Inside) Valid() bool { return in.Remaining() > 0 }

// Remaining returns how long the membership stays valid if the cluster becomes unreachable now, or zero if the member
// is lost or has left. It is a cheap, local call.
func (in *Inside) Remaining() time.Duration {
	if in.member.ctx.Err() != nil {
		return 0
	}
	return in.member.room.session.Remaining()
}

// Guard returns a transaction condition that is true until the member is lost. Use it on the barrier's cluster, in the
// namespace of the barrier's client.
func (in *Inside) Guard() client.Compare { return in.member.isOurs() }

// Txn starts a transaction that commits only if the member has not been lost, however late it arrives. Otherwise Commit
// returns [ErrLost].
func (in *Inside) Txn() *client.GuardedTxn {
	lost := &LostError{Name: in.member.room.name, Reason: ErrDeleted}
	return in.member.room.client.Guarded(lost, in.Guard())
}

// Leave marks this member as finished, ends its context, and waits for all other members. A member that dies inside
// counts as having left, except under the policy Break, where Leave returns [ErrBroken].
//
// ctx applies only to the wait; if it ends, Leave returns ctx's error with [client.ErrUncertain], and the member still
// leaves, in the background. Call Leave again to keep waiting.
func (in *Inside) Leave(ctx context.Context) (err error) {
	span := reporter.Wait(ctx, in.member.room.client, in.member.room.name)
	defer func() { span.End(err) }()
	in.leave.Do(func() {
		m, r := in.member, in.member.room
		r.mu.Lock()
		lost := context.Cause(m.ctx)
		m.leaving = lost == nil
		m.end(ErrLeft)
		r.mu.Unlock()
		if err := r.spawn(func() { in.depart(lost) }); err != nil {
			m.forget() // the key goes with the session
			in.err = fmt.Errorf("leave barrier %q: %w", r.name, cmp.Or(lost, err))
			close(in.left)
		}
	})
	select {
	case <-in.left:
		return in.err
	case <-ctx.Done():
		return fmt.Errorf("leave barrier %q: %w", in.member.room.name, markUncertain(retry.GaveUp(ctx, in.member.room.client)))
	}
}

// depart is the work of Leave, for a member that was lost before or is not.
func (in *Inside) depart(lost error) {
	defer close(in.left)
	m, r := in.member, in.member.room
	if lost != nil {
		in.err = fmt.Errorf("leave barrier %q: %w", r.name, lost)
		m.remove(goodbye)
		return
	}
	w := m.expect(in.phase)
	_, err := m.arrive(r.session.Context(), w)
	if err == nil {
		err = m.await(r.session.Context(), w)
	}
	if err == nil {
		err = r.verdict(w.then.rec, w.phase) // this process may have missed the record that broke it
	}
	if err == nil {
		m.forget() // the key went with those of all
		return
	}
	if lost := r.session.Err(); lost != nil {
		err = &LostError{Name: r.name, Reason: lost, At: time.Now()}
	}
	if w.sent && errors.Is(err, ErrLost) {
		err = markUncertain(err)
	}
	in.err = fmt.Errorf("leave barrier %q: %w", r.name, err)
	m.remove(goodbye)
}
