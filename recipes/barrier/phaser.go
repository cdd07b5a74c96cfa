package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Phaser is a barrier whose members can come and go. A phase completes when all current members have arrived. It has no
// state of its own: all Phaser values with the same name, in any process, are the same phaser. It is safe for
// concurrent use, and each Register adds one member.
type Phaser struct{ base }

// NewPhaser returns the named phaser without contacting the cluster. If the name is invalid, every call returns
// [ErrName].
//
// By default the phaser continues without a lost member ([Shrink]); with [Break] it breaks. [Wait] makes every call
// return [ErrPolicy]. [WithAction] has no effect.
func NewPhaser(c *client.Client, name string, opts ...Option) *Phaser {
	o := newOptions(options{onLoss: Shrink}, opts)
	o.action = nil
	return &Phaser{newBase(c, name, terms{Recipe: phaser}, o)}
}

// Register makes the caller a member, starting with the current phase. ctx applies only to the wait. Errors are those
// of [Double.Enter].
func (p *Phaser) Register(ctx context.Context) (*Registered, error) {
	m, _, err := p.join(ctx, false)
	if err != nil {
		return nil, err
	}
	return &Registered{member: m, due: m.first, gone: make(chan struct{})}, nil
}

// Phase returns the current phase, counted from 0.
func (p *Phaser) Phase(ctx context.Context) (uint64, error) {
	r, err := p.enter(ctx)
	if err != nil {
		return 0, err
	}
	defer r.leave()
	v, err := r.look(ctx, false)
	if err != nil || v.rec == nil {
		return 0, err
	}
	return v.rec.Phase, nil
}

// AwaitAdvance waits until the given phase has ended, and returns the current one. The caller need not be registered.
// It outlasts outages, with a new session if the client's is lost.
//
// It returns [ErrBroken] if the phase was broken or reset, also long afterwards. If 32 later phases have been broken too,
// it cannot tell, and returns [client.ErrUncertain]. Other errors are ctx's, [ErrLost] if a session given by
// [WithSession] has ended, and the client's permanent errors.
func (p *Phaser) AwaitAdvance(ctx context.Context, phase uint64) (present uint64, err error) {
	span := reporter.Wait(ctx, p.client, p.name)
	defer func() { span.End(err) }()
	failed := retry.Loop(ctx, nil, func() error {
		present, err = p.awaitAdvance(ctx, phase)
		if errors.Is(err, errForgotten) || p.opts.session != nil && errors.Is(err, ErrLost) {
			return nil // with err: another attempt would end alike
		}
		return err
	})
	return present, cmp.Or(failed, err)
}

// awaitAdvance is AwaitAdvance for as long as one session lives.
func (p *Phaser) awaitAdvance(ctx context.Context, phase uint64) (uint64, error) {
	r, err := p.enter(ctx)
	if err != nil {
		return 0, err
	}
	defer r.leave()
	for created := client.Revision(0); ; {
		v, changed := r.now()
		if created == 0 && v.rec != nil {
			created = v.rec.created
		}
		switch {
		case created != 0 && (v.rec == nil || v.rec.created != created):
			return 0, &BrokenError{Name: p.name, Generation: phase, Reason: reasonDeleted}
		case v.rec == nil:
		case v.rec.terms != p.terms:
			return 0, &ConflictError{Name: p.name, Theirs: v.rec.terms.String(), Ours: p.terms.String()}
		case v.rec.Phase > phase:
			if err := r.verdict(v.rec, phase); err != nil {
				return 0, err
			}
			return v.rec.Phase, nil
		case v.rec.Broken != nil:
			return 0, &BrokenError{Name: p.name, Generation: phase, Reason: v.rec.Broken.Reason}
		}
		select {
		case <-changed:
		case <-r.ctx.Done():
			return 0, context.Cause(r.ctx)
		case <-ctx.Done():
			return 0, fmt.Errorf("await phase %d of phaser %q: %w", phase, p.name, retry.GaveUp(ctx, p.client))
		}
	}
}

// Registered is one member of a phaser. It is safe for concurrent use.
type Registered struct {
	member *member
	due    uint64 // the first phase that Arrive has not returned yet; protected by the room's mu
	leave  sync.Once
	gone   chan struct{} // closed when the key is known to be gone
}

// Key returns the key of this member, without the client's namespace.
func (g *Registered) Key() string { return g.member.key }

// Context returns a context that lasts as long as the membership. Its cause is a [*LostError], a [*BrokenError] under
// the policy Break, or [ErrLeft].
func (g *Registered) Context() context.Context { return g.member.ctx }

// Arrive marks this member as finished with the current phase, and returns that phase for [Phaser.AwaitAdvance].
// Arriving twice in a phase counts once.
//
// Errors include [ErrLost], [ErrBroken], and the client's errors that waiting cannot resolve. After
// [client.ErrUncertain] the member may have arrived. Call Arrive again: if that arrival has completed the phase, it
// returns that phase and does not arrive in the next one.
func (g *Registered) Arrive(ctx context.Context) (uint64, error) {
	r := g.member.room
	r.mu.Lock()
	due := g.due
	r.mu.Unlock()
	w := new(wait)
	if err := g.arrive(ctx, due, w); err != nil {
		if w.sent {
			err = markUncertain(err)
		}
		return 0, fmt.Errorf("arrive at phaser %q: %w", r.name, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	g.due = max(g.due, w.phase+1)
	return w.phase, nil
}

// arrive arrives in a phase no later than due, and sets w.phase to it.
func (g *Registered) arrive(ctx context.Context, due uint64, w *wait) error {
	m := g.member
	for {
		current, err := m.phase(ctx)
		if err != nil {
			return err
		}
		if w.phase = min(current, due); current > due {
			return m.confirmArrival(ctx, due)
		}
		if arrived, err := m.arrive(ctx, w); arrived || err != nil {
			return err
		}
	}
}

// confirmArrival returns nil if the member has arrived in a phase that is over. A phase is not completed without one of
// its members, and a reset deletes their keys, so it has if its key is still there.
func (m *member) confirmArrival(ctx context.Context, phase uint64) error {
	r := m.room
	return retry.Do(ctx, func() error {
		res, err := r.txn().If(m.isOurs()).Else(client.OpGet(r.keys.record)).Commit(ctx)
		if err != nil || res.Succeeded {
			return err
		}
		for _, kv := range res.Results[0].Get.KVs {
			if rec, err := recordOf(r.name, kv); err == nil && rec.outcome(phase) == abandoned {
				return r.wasReset(phase)
			}
		}
		return r.deleted()
	})
}

// ArriveAndDeregister ends the membership, so that other members no longer wait for it. If the member was already lost,
// it returns that error. If ctx ends first, it returns ctx's error with [client.ErrUncertain], and the key is removed
// in the background.
func (g *Registered) ArriveAndDeregister(ctx context.Context) error {
	return g.member.depart(ctx, &g.leave, g.gone)
}
