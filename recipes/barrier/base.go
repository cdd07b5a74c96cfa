package barrier

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// base is what the recipes with members have in common. Immutable.
type base struct {
	client *client.Client
	name   string
	terms  terms
	opts   options
	err    error // what is wrong with the arguments; each call returns it
}

func newBase(c *client.Client, name string, t terms, o options) base {
	t.OnLoss = o.onLoss
	t.Action = o.action != nil
	b := base{client: c, name: name, terms: t, opts: o}
	if t.Recipe != phaser && (t.Parties < 1 || t.Parties > partiesMax) {
		b.err = fmt.Errorf("barrier %q: %w: %d; must be 1 to %d", name, ErrParties, t.Parties, partiesMax)
	}
	if t.Recipe == phaser && t.OnLoss == Wait {
		b.err = fmt.Errorf("phaser %q: %w: %s; use Break or Shrink", name, ErrPolicy, t.OnLoss)
	}
	if t.OnLoss > Shrink {
		b.err = fmt.Errorf("barrier %q: %w: %d; use Break, Wait or Shrink", name, ErrPolicy, t.OnLoss)
	}
	if t.Recipe != cyclic && t.Action {
		b.err = fmt.Errorf("barrier %q: %w: WithAction for NewDouble or NewPhaser; use NewCyclic to run an action", name, ErrOption)
	}
	if err := layout.CheckBarrierName(ErrName, name); err != nil {
		b.err = err
	}
	return b
}

// Name returns the barrier's name.
func (b *base) Name() string { return b.name }

// scope returns the cleanups that earlier calls on the barrier's name have left.
func (b *base) scope() lifecycle.Scope { return lifecycle.For(b.client, b.name) }

// watch returns the barrier's shared watch, which the caller must release.
func (b *base) watch(ctx context.Context) (*sharedWatch, error) {
	s, err := b.session(ctx)
	if err != nil {
		return nil, err
	}
	return b.watchIn(ctx, s)
}

// session returns the session of the barrier's next member, or what is wrong with the barrier's arguments.
func (b *base) session(ctx context.Context) (*client.Session, error) {
	if b.err != nil {
		return nil, b.err
	}
	if b.opts.session != nil {
		return b.opts.session, b.checkSession(b.opts.session)
	}
	s, err := lifecycle.Session(ctx, b.client, nil)
	if err != nil {
		return nil, fmt.Errorf("barrier %q: %w", b.name, err)
	}
	return s, nil
}

// checkSession returns a *LostError if s has ended.
func (b *base) checkSession(s *client.Session) error {
	if err := s.Err(); err != nil {
		return &LostError{Name: b.name, Reason: err, At: time.Now()}
	}
	return nil
}

// watchIn is watch for the members of s.
func (b *base) watchIn(ctx context.Context, s *client.Session) (*sharedWatch, error) {
	if err := b.checkSession(s); err != nil {
		return nil, err
	}
	return watches.open(ctx, b.client, s, b.name, b.terms)
}

// Reset ends the generation with [ErrBroken] for all its parties, and starts an empty one. It is for operators; a
// broken barrier resets itself when all its parties have left. After [client.ErrUncertain] a generation may have
// been ended, and another call ends the next one too. It is a request.
func (b *base) Reset(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, b.client)
	defer cancel()
	if err := b.scope().Settle(ctx); err != nil {
		return fmt.Errorf("reset barrier %q: %w", b.name, err)
	}
	sw, err := b.watch(ctx)
	if err != nil {
		return err
	}
	defer watches.release(sw)
	return sw.store.reset(ctx)
}

// join returns a new member. That of a double barrier is inside by then.
//
// It first waits for the cleanups of earlier calls, and for the keys of this client's lost members. The work runs in the
// background, so that a caller can give up while a response is outstanding, and the key is removed when that response has
// arrived. See afterGivingUp for how long that caller waits.
func (b *base) join(ctx context.Context) (*member, error) {
	scope := b.scope()
	if err := scope.Settle(ctx); err != nil {
		return nil, fmt.Errorf("join barrier %q: %w", b.name, err)
	}
	s, err := b.session(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.awaitEarlierMembers(ctx, s); err != nil { // after b.session, during which the previous session may end
		return nil, err
	}
	sw, err := b.watchIn(ctx, s)
	if err != nil {
		return nil, err
	}
	j := &joiner{base: b, watch: sw, undone: make(chan struct{})}
	stopLogging := j.logStalls()
	defer stopLogging()
	err = scope.Run(ctx, func() error {
		defer watches.release(sw)
		if err := j.run(ctx); err != nil {
			return err
		}
		return j.member.hold()
	}, func(context.Context) {
		defer close(j.undone)
		j.undo()
	})
	if err == nil {
		return j.member, nil
	}
	if ctx.Err() != nil {
		err = j.explainGivingUp(err)
		m, inDoubt := j.afterGivingUp(ctx)
		if m != nil {
			return m, nil
		}
		if inDoubt {
			err = markUncertain(err)
		}
	}
	return nil, fmt.Errorf("join barrier %q: %w", b.name, err)
}
