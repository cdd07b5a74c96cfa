package barrier

import (
	"context"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
)

// Cyclic is a barrier at which the same members meet after each round; each round is a generation. It has no state of
// its own: all Cyclic values with the same name, in any process, are the same barrier. It is safe for concurrent use,
// and each Join adds one member.
type Cyclic struct{ base }

// NewCyclic returns the named cyclic barrier, for 1 to 4096 parties, without contacting the cluster. If an argument is
// invalid, every call returns an error.
func NewCyclic(c *client.Client, name string, parties int, opts ...Option) *Cyclic {
	return &Cyclic{newBase(c, name, terms{Recipe: cyclic, Parties: int64(parties)}, newOptions(options{}, opts))}
}

// Join makes the caller a member. If the barrier already has all its parties, Join waits until one leaves or is lost.
// It also waits for an action that is running. From then on every generation waits for this member.
//
// ctx applies only to the wait. Errors are those of [Double.Enter].
func (b *Cyclic) Join(ctx context.Context) (*Party, error) {
	span := reporter.Wait(ctx, b.client, b.name)
	m, _, err := b.join(ctx, false)
	span.End(err)
	if err != nil {
		return nil, err
	}
	return &Party{member: m, ctx: m.ctx, turn: make(chan struct{}, 1), gone: make(chan struct{})}, nil
}

// Party is one member of a cyclic barrier. It is safe for concurrent use, but only one goroutine at a time can call
// Await.
type Party struct {
	member *member
	ctx    context.Context
	turn   chan struct{} // capacity 1: full while a goroutine waits; protects wait and sent
	wait   *wait         // of the generation that was not yet reported; nil when there is none
	sent   bool          // an arrival was sent for it

	leave sync.Once
	gone  chan struct{} // closed when the key is known to be gone
}

// Key returns the key of this member, without the client's namespace.
func (p *Party) Key() string { return p.member.key }

// Context returns a context that lasts as long as the membership. Its cause is a [*LostError] if this member is lost, a
// [*BrokenError] if another is lost under the policy Break, or [ErrLeft] after Leave.
func (p *Party) Context() context.Context { return p.ctx }

// Await marks this member's round as finished, and waits for all other members.
//
// ctx applies only to the wait, and the arrival stands if it ends. Call Await again to keep waiting for the same
// generation, or call Leave.
//
// Errors include ctx's error, [ErrBroken] if a member was lost or the action failed, [ErrLost] if this member was lost,
// [ErrLeft] if another goroutine calls Leave, and [ErrBusy] if another goroutine is in Await. [client.ErrUncertain]
// without ctx's error means that the generation ended, but this process fell so far behind that its member list is no longer available.
func (p *Party) Await(ctx context.Context) (Arrival, error) {
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	default:
		return Arrival{}, ErrBusy
	}
	span := reporter.Wait(ctx, p.member.room.client, p.member.room.name)
	a, err := p.await(ctx)
	span.End(err)
	if err != nil {
		return Arrival{}, fmt.Errorf("await barrier %q: %w", p.member.room.name, err)
	}
	return a, nil
}

func (p *Party) await(ctx context.Context) (Arrival, error) {
	m := p.member
	for {
		if p.wait == nil {
			phase, err := m.phase(ctx)
			if err != nil {
				return Arrival{}, err
			}
			p.wait, p.sent = m.expect(phase), false
		}
		w := p.wait
		select {
		case <-w.over:
		default:
			p.sent = true
			if _, err := m.arrive(ctx, w); err != nil {
				return Arrival{}, err
			}
		}
		if err := m.await(ctx, w); err != nil {
			return Arrival{}, err
		}
		p.wait = nil
		t := w.trip()
		switch {
		case t != nil && m.index(t) >= 0:
			rec := record{terms: m.room.id.terms, Phase: w.phase}
			return newArrival(m, &rec, w.then.rev, t), nil
		case t != nil, !p.sent:
			continue // it was complete without us: the next one, then
		case w.then.rec.outcome(w.phase) == abandoned:
			return Arrival{}, m.room.wasReset(w.phase)
		}
		return Arrival{}, fmt.Errorf("generation %d has ended and its member list is no longer available: %w", w.phase, client.ErrUncertain)
	}
}

// Guard returns a transaction condition that is true until the member is lost. Use it on the barrier's cluster, in the
// namespace of the barrier's client.
func (p *Party) Guard() client.Compare { return p.member.isOurs() }

// Valid reports whether the membership is intact, as far as this process knows. It is a cheap, local call.
func (p *Party) Valid() bool { return p.ctx.Err() == nil && p.member.room.session.Remaining() > 0 }

// Leave ends the membership, so that another process can join. If the barrier was broken or the member lost, it returns
// that error. If ctx ends first, it returns ctx's error with [client.ErrUncertain], and the key is removed in the
// background.
func (p *Party) Leave(ctx context.Context) error {
	return p.member.depart(ctx, &p.leave, p.gone)
}
