package barrier

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

const (
	// partiesMax bounds the parties of a barrier: their list is one value in the store.
	partiesMax = 4096
	// memberBytesMax bounds what WithMember puts into each key; the rest is cut off.
	memberBytesMax = 128
	// reasonBytesMax bounds the reason of a failed action or member.
	reasonBytesMax = 4096
)

// Option is an option of the constructors.
type Option func(*options)

type options struct {
	session *client.Session
	name    string
	onLoss  LossPolicy
	action  Action

	hasName   bool // WithMember was given
	hasOnLoss bool // WithOnLoss was given
}

// WithSession binds members, or a closed gate, to s. By default members use the client's session, and a gate uses none.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithMember sets the name that other members see, truncated to 128 bytes. Names need not be unique. Default: the host
// name and process id.
func WithMember(name string) Option { return func(o *options) { o.name = name } }

// WithOnLoss sets what happens to a generation when a member is lost. All members must use the same policy. Default:
// Break, or Shrink for a phaser.
func WithOnLoss(p LossPolicy) Option {
	return func(o *options) {
		o.onLoss = p
		o.hasOnLoss = true
	}
}

// WithAction makes one member of a cyclic barrier run a after all have arrived and before any continues. All members
// must pass the same action, because any of them may be chosen. An error, a panic or runtime.Goexit breaks the barrier.
// A double barrier refuses the option with [ErrOption]; a phaser and a gate only log a warning.
//
// The action runs once per generation, unless its process dies or loses its session. Another member then runs it again.
// The first run's context ends with a cause, its transactions ([Trip.Txn]) fail, and its token ([Arrival.Token], or
// [fence.FromContext] with the barrier's name) is smaller than the second run's.
func WithAction(a Action) Option { return func(o *options) { o.action = a } }

func newOptions(o options, opts []Option) options {
	for _, opt := range opts {
		opt(&o)
	}
	o.hasName = o.name != ""
	if !o.hasName {
		host, _ := os.Hostname() // only for people to read
		o.name = fmt.Sprintf("%s/%d", host, os.Getpid())
	}
	o.name = naming.Truncate(o.name, memberBytesMax)
	return o
}

// warnIgnored logs an option that has no effect, once for each client. Released programs pass it, so it cannot be refused.
// message is a constant.
func warnIgnored(c *client.Client, name, message string) {
	if shared.First(c, message) {
		reporter.For(c, name).Log.Warn(message)
	}
}

// lastID makes members' ids unique in the process; a session belongs to one.
var lastID atomic.Uint64

// base is what the recipes with members have in common. Immutable.
type base struct {
	client *client.Client
	name   string
	terms  terms
	opts   options
	err    error // what is wrong with the arguments; each call returns it
}

func newBase(c *client.Client, name string, t terms, o options) base {
	t.OnLoss, t.Action = o.onLoss, o.action != nil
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
	if t.Recipe == double && t.Action {
		b.err = fmt.Errorf("barrier %q: %w: WithAction; only a cyclic barrier runs an action", name, ErrOption)
	}
	if err := naming.CheckContended(ErrName, name); err != nil {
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
	if b.err != nil {
		return nil, b.err
	}
	s := b.opts.session
	if s == nil {
		var err error
		if s, err = lifecycle.Session(ctx, b.client, nil); err != nil {
			return nil, fmt.Errorf("barrier %q: %w", b.name, err)
		}
	}
	if err := s.Err(); err != nil {
		return nil, &LostError{Name: b.name, Reason: err, At: time.Now()}
	}
	return openWatch(ctx, b.client, s, b.name, b.terms)
}

// Reset ends the generation with [ErrBroken] for all its members, and starts an empty one. It is for operators; a
// broken barrier resets itself when all its members have left. After [client.ErrUncertain] a generation may have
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
	defer sw.release()
	return sw.reset(ctx)
}
