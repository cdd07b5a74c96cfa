package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Phaser is a barrier whose parties can come and go. A phase completes when all current parties have arrived. It has no
// state of its own: all Phaser values with the same name, in any process, are the same phaser. It is safe for
// concurrent use, and each Register adds one party.
type Phaser struct{ base }

// NewPhaser returns the named phaser without contacting the cluster. If the name is invalid, every call returns
// [ErrName].
//
// By default the phaser continues without a lost party ([Shrink]); with [Break] it breaks. [Wait] makes every call
// return [ErrPolicy], and [WithAction] makes it return [ErrOption].
func NewPhaser(c *client.Client, name string, opts ...Option) *Phaser {
	return &Phaser{newBase(c, name, terms{Recipe: phaser}, newOptions(options{onLoss: Shrink}, opts))}
}

// Register makes the caller a party, starting with the current phase. It is a wait.
//
// ctx applies only to the wait. If it ends, the party withdraws. Errors are those of [Double.Enter].
func (p *Phaser) Register(ctx context.Context) (*Registered, error) {
	m, err := retry.WaitFor(ctx, p.client, func() (*member, error) { return p.join(ctx) })
	if err != nil {
		return nil, err
	}
	return &Registered{member: m}, nil
}

// AwaitAdvance waits until the given phase has ended, and returns the current one. The caller need not be registered.
// It outlasts outages, with a new session if the client's is lost, and a restore, which can take the phase back. So a
// party should pass [Registered.Context]. It is a wait.
//
// It returns [ErrBroken] if the phase was broken or reset, also long afterwards. If 32 later phases have been broken too,
// it cannot tell, and returns [client.ErrUncertain]. Other errors are ctx's, [ErrLost] if a session given by
// [WithSession] has ended, and the client's permanent errors.
func (p *Phaser) AwaitAdvance(ctx context.Context, phase uint64) (present uint64, err error) {
	span := reporter.Wait(ctx, p.client, p.name)
	defer func() { err = span.End(err) }()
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
	sw, err := p.watch(ctx)
	if err != nil {
		return 0, err
	}
	defer watches.release(sw)
	for created := client.Revision(0); ; {
		v, changed := sw.tracker.current()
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
			if err := sw.verdict(v.rec, phase); err != nil {
				return 0, err
			}
			return v.rec.Phase, nil
		case v.rec.Broken != nil:
			return 0, &BrokenError{Name: p.name, Generation: phase, Reason: v.rec.Broken.Reason}
		}
		select {
		case <-changed:
		case <-sw.ctx.Done():
			return 0, context.Cause(sw.ctx)
		case <-ctx.Done():
			return 0, fmt.Errorf("await phase %d of phaser %q: %w", phase, p.name, retry.GaveUp(ctx, p.client))
		}
	}
}

// Registered is one party of a phaser. It is safe for concurrent use.
type Registered struct {
	member *member
}

// Key returns the key of this party, without the client's namespace.
func (g *Registered) Key() string { return g.member.key }

// Context returns a context that lasts while the party takes part. Its cause is a [*LostError], a [*BrokenError] if a
// party fails or is lost under the policy Break, or [ErrLeft].
func (g *Registered) Context() context.Context { return g.member.ctx }

// Arrive marks this party as finished with the current phase, and returns that phase for [Phaser.AwaitAdvance].
// Arriving twice in a phase counts once. It is a wait: in an outage it lasts until ctx or the party's session ends.
//
// Errors include [ErrLost], [ErrBroken], and the client's errors that waiting cannot resolve. After
// [client.ErrUncertain] the party may have arrived. Call Arrive again: if that arrival has completed the phase, it
// returns that phase and does not arrive in the next one.
func (g *Registered) Arrive(ctx context.Context) (uint64, error) {
	if err := g.member.failIfPanicking(ctx); err != nil {
		return 0, err
	}
	var a pendingArrival
	err := retry.Wait(ctx, g.member.watch.client, func() error { return g.arrive(ctx, &a) })
	if err != nil {
		if a.sent {
			err = markUncertain(err)
		}
		return 0, fmt.Errorf("arrive at phaser %q: %w", g.member.watch.name, err)
	}
	g.member.apply(arrivalReported{a.phase})
	return a.phase, nil
}

// arrive arrives in the first phase that Arrive has not returned yet, or in the current one if that is earlier, and sets
// a.phase to it.
func (g *Registered) arrive(ctx context.Context, a *pendingArrival) error {
	m := g.member
	due := m.snapshot().due
	for {
		current, err := m.phase(ctx)
		if err != nil {
			return err
		}
		a.phase = min(current, due)
		if current > due {
			return m.confirmArrival(ctx, due)
		}
		if arrived, err := m.arrive(ctx, a); arrived || err != nil {
			return err
		}
	}
}

// ArriveAndDeregister removes the party, so that other parties no longer wait for it. If the party was already lost,
// it returns that error. It treats ctx and a panic as [Party.Leave] does. It is a request.
func (g *Registered) ArriveAndDeregister(ctx context.Context) error { return g.member.leave(ctx) }

// Fail reports that this party's work has failed: it breaks the phase and removes the party, as [Inside.Fail] does. It
// is a request.
func (g *Registered) Fail(ctx context.Context, cause error) error { return g.member.fail(ctx, cause) }
