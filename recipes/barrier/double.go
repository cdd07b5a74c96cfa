package barrier

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Double is a barrier around a piece of work: no party starts until all have entered, and none continues until all
// have finished. It has no state of its own: all Double values with the same name, in any process, are the same
// barrier. It is safe for concurrent use, and each Enter adds one party.
type Double struct{ base }

// NewDouble returns the named double barrier, for 1 to 4096 parties, without contacting the cluster. If an argument is
// invalid, or is [WithAction], every call returns an error.
func NewDouble(c *client.Client, name string, parties int, opts ...Option) *Double {
	return &Double{newBase(c, name, terms{Recipe: double, Parties: int64(parties)}, newOptions(options{}, opts))}
}

// Enter waits until all parties have entered and have then shown that they are alive, and returns this party's handle. If a
// generation is already inside, it waits for the next one. It is a wait.
//
// ctx applies only to the wait. If it ends, the party withdraws and no longer counts: the others keep waiting, and Enter can
// be called again at once. If the generation starts with the party before it has withdrawn, Enter succeeds. See "Rare cases"
// in the package documentation for an outage at that moment.
//
// Errors include ctx's error (with [ErrFull] if no slot was free), [ErrBroken] if a party was lost, [ErrLost] if this
// one was, [ErrConflict], [ErrName], [ErrParties], and the client's errors that waiting cannot resolve.
func (d *Double) Enter(ctx context.Context) (*Inside, error) {
	span := reporter.Wait(ctx, d.client, d.name)
	m, err := d.join(ctx)
	err = endJoin(ctx, span, m, err)
	if err != nil {
		return nil, err
	}
	gathered := m.snapshot().wait
	return &Inside{
		member:  m,
		arrival: newArrival(m, &record{terms: d.terms, Phase: gathered.phase}, gathered.next.rev, gathered.trip()),
		ctx:     fence.NewContext(m.ctx, d.name, fence.Token(gathered.next.rev)),
	}, nil
}

// Inside is a party that has entered a double barrier. It is safe for concurrent use.
type Inside struct {
	member  *member
	arrival Arrival
	ctx     context.Context
}

// Arrival returns the parties that are inside, and this party's index among them.
func (in *Inside) Arrival() Arrival { return in.arrival }

// Token returns the fencing token of the generation: the same for all parties, and
// larger than that of every earlier one.
func (in *Inside) Token() fence.Token { return in.arrival.Token }

// Key returns the key of this party, without the client's namespace.
func (in *Inside) Key() string { return in.member.key }

// Context returns a context that lasts while the party is inside. Its cause is [ErrLeft] after Leave, a [*BrokenError]
// if a party fails or is lost under the policy Break, or a [*LostError] if this party is lost. In that case it ends
// before the others see the loss, unless the key was deleted by hand. It carries the token (see [fence.FromContext])
// and the values of Enter's context.
func (in *Inside) Context() context.Context { return in.ctx }

// Valid reports whether the party is still inside, as far as this process knows. It is a cheap, local call; make it
// right before each side effect.
func (in *Inside) Valid() bool { return in.Remaining() > 0 }

// Remaining returns how long the party's place stays valid if the cluster becomes unreachable now, or zero if the party
// is lost or has left. It is a cheap, local call.
func (in *Inside) Remaining() time.Duration {
	if in.member.ctx.Err() != nil {
		return 0
	}
	return in.member.watch.session.Remaining()
}

// Guard returns a transaction condition that is true until the party is lost. Use it on the barrier's cluster, in any
// namespace.
func (in *Inside) Guard() client.Compare {
	return in.member.keyExists().In(in.member.watch.client).AsHold()
}

// Txn starts a transaction that commits only if the party has not been lost, however late it arrives. Otherwise Commit
// returns [ErrLost].
func (in *Inside) Txn() *client.GuardedTxn {
	lost := &LostError{Name: in.member.watch.name, Reason: ErrDeleted}
	return in.member.watch.client.Guarded(lost, in.Guard())
}

// Leave marks this party as finished, ends its context, and waits for all other parties. A party that dies before it
// has finished counts as having left, except under the policy Break, where Leave returns [ErrBroken]. A party that dies
// after it has finished is not lost. If the work has failed, call [Inside.Fail] instead. During a panic, Leave acts as Fail.
// It is a wait.
//
// ctx applies only to the wait; if it ends, Leave returns ctx's error with [client.ErrUncertain], and the party still
// leaves, in the background. Call Leave again to keep waiting. ctx may be [Inside.Context] or derive from it; that context
// then ends only when the wait is over, so stop all work that uses it before the call. After a first call with any other
// context it has ended already, so canceling one that derives from it does not end a later call.
func (in *Inside) Leave(ctx context.Context) error {
	sw := in.member.watch
	span := reporter.Wait(ctx, sw.client, sw.name)
	err := in.member.finish(ctx)
	if err != nil {
		err = fmt.Errorf("leave barrier %q: %w", sw.name, err)
	}
	return span.End(err)
}

// Fail reports that this party's work has failed. It breaks the generation under every loss policy: the other parties get
// a [*BrokenError] with this party's name and the text of cause, which may be nil. Then it removes the party, without
// waiting for the others. A later Leave returns that BrokenError. It is a request.
//
// If the party has left or was lost, or the barrier was broken before, Fail returns that error. ctx may be the party's
// own context, or have ended. If it ends during the call, Fail returns its error with [client.ErrUncertain], and continues
// in the background.
func (in *Inside) Fail(ctx context.Context, cause error) error { return in.member.fail(ctx, cause) }
