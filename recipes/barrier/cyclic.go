package barrier

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
)

// Cyclic is a barrier at which the same parties meet after each round; each round is a generation. It has no state of
// its own: all Cyclic values with the same name, in any process, are the same barrier. It is safe for concurrent use,
// and each Join adds one party.
type Cyclic struct{ base }

// NewCyclic returns the named cyclic barrier, for 1 to 4096 parties, without contacting the cluster. If an argument is
// invalid, every call returns an error.
func NewCyclic(c *client.Client, name string, parties int, opts ...Option) *Cyclic {
	return &Cyclic{newBase(c, name, terms{Recipe: cyclic, Parties: int64(parties)}, newOptions(options{}, opts))}
}

// Join makes the caller a party. If the barrier already has all its parties, Join waits until one leaves or is lost.
// It also waits for an action that is running. From then on every generation waits for this party. It is a wait.
//
// ctx applies only to the wait. If it ends, the party withdraws. Errors are those of [Double.Enter].
func (b *Cyclic) Join(ctx context.Context) (*Party, error) {
	span := reporter.Wait(ctx, b.client, b.name)
	m, err := b.join(ctx)
	err = endJoin(ctx, span, m, err)
	if err != nil {
		return nil, err
	}
	return &Party{member: m, ctx: m.ctx, turn: make(chan struct{}, 1)}, nil
}

// Party is the handle of one party of a cyclic barrier. It is safe for concurrent use, but only one goroutine at a time
// can call Await.
type Party struct {
	member  *member
	ctx     context.Context
	turn    chan struct{}   // capacity 1: full while a goroutine is in Await; protects pending
	pending *pendingArrival // in the generation that Await has not returned yet; nil if there is none
}

// Key returns the key of this party, without the client's namespace.
func (p *Party) Key() string { return p.member.key }

// Context returns a context that lasts while the party takes part. Its cause is a [*LostError] if this party is lost, a
// [*BrokenError] if a party fails or is lost under the policy Break, or [ErrLeft] after Leave.
func (p *Party) Context() context.Context { return p.ctx }

// Await marks this party's round as finished, and waits for all other parties. It is a wait.
//
// ctx applies only to the wait, and the arrival stands if it ends. Call Await again to keep waiting for the same
// generation, or call Leave.
//
// Errors include ctx's error, [ErrBroken] if a party was lost or has failed or the action failed, [ErrLost] if this
// party was lost, [ErrLeft] if another goroutine calls Leave, and [ErrBusy] if another goroutine is in Await.
// [client.ErrUncertain] without ctx's error means that the generation ended, but this process fell so far behind that its
// party list is no longer available.
func (p *Party) Await(ctx context.Context) (Arrival, error) {
	if err := p.member.failIfPanicking(ctx); err != nil {
		return Arrival{}, err
	}
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	default:
		return Arrival{}, ErrBusy
	}
	span := reporter.Wait(ctx, p.member.watch.client, p.member.watch.name)
	a, err := p.await(ctx)
	err = span.End(err)
	if err != nil {
		return Arrival{}, fmt.Errorf("await barrier %q: %w", p.member.watch.name, err)
	}
	return a, nil
}

func (p *Party) await(ctx context.Context) (Arrival, error) {
	m := p.member
	for {
		if p.pending == nil {
			phase, err := m.phase(ctx)
			if err != nil {
				return Arrival{}, err
			}
			m.apply(waitBegan{phase})
			p.pending = &pendingArrival{phase: phase}
		}
		if !m.snapshot().wait.over {
			p.pending.sent = true
			if _, err := m.arrive(ctx, p.pending); err != nil {
				return Arrival{}, err
			}
		}
		w, err := m.await(ctx)
		if err != nil {
			return Arrival{}, err
		}
		sent := p.pending.sent
		p.pending = nil
		t := w.trip()
		switch {
		case t != nil && m.index(t) >= 0:
			rec := record{terms: m.watch.id.terms, Phase: w.phase}
			return newArrival(m, &rec, w.next.rev, t), nil
		case t != nil, !sent:
			continue // the phase was completed without this member, which arrives in the next one
		case w.next.rec.outcome(w.phase) == abandoned:
			return Arrival{}, m.watch.wasReset(w.phase)
		}
		return Arrival{}, fmt.Errorf("generation %d has ended and its member list is no longer available: %w", w.phase, client.ErrUncertain)
	}
}

// Guard returns a transaction condition that is true until the party is lost. Use it on the barrier's cluster, in any
// namespace.
func (p *Party) Guard() client.Compare {
	return p.member.keyExists().In(p.member.watch.client).AsHold()
}

// Valid reports whether the party still takes part, as far as this process knows. It is a cheap, local call.
func (p *Party) Valid() bool { return p.ctx.Err() == nil && p.member.watch.session.Remaining() > 0 }

// Leave removes the party, so that another process can join. The others keep waiting for one, except under the policy
// Shrink; if the work has failed, call [Party.Fail] instead. If the barrier was broken or the party lost, Leave returns
// that error. During a panic it acts as Fail. It is a request.
//
// ctx may be the party's own context, or have ended. If it ends during the call, Leave returns its error with
// [client.ErrUncertain], and the key is removed in the background.
// While this party's action runs, Leave returns at once, and the key stays until the action has returned, for at most one TTL.
func (p *Party) Leave(ctx context.Context) error { return p.member.leave(ctx) }

// Fail reports that this party's work has failed: it breaks the generation and removes the party, as [Inside.Fail] does.
// While this party's action runs, the key stays until it has returned, for at most the stop time. It is a request.
func (p *Party) Fail(ctx context.Context, cause error) error { return p.member.fail(ctx, cause) }
