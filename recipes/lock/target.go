package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// target is the names and options of a lock, or of several that are acquired together. It is immutable.
type target struct {
	client *client.Client
	names  []string // the i-th lock's
	opts   options
	scope  lifecycle.Scope
	record record // of each key; see recordFor
	err    error  // what is wrong with the names or the options; each call returns it
}

func newTarget(c *client.Client, recipe *report.Recipe, names []string, opts []Option) *target {
	t := &target{client: c, names: names, opts: newOptions(opts), scope: lifecycle.For(c, names...)}
	t.record = record{Owner: t.opts.owner, Info: t.opts.info}
	if !t.opts.named {
		t.record.OwnerID = ProcessID()
	}
	for _, name := range names {
		t.err = cmp.Or(t.err, layout.CheckLockName(ErrName, name))
	}
	t.err = cmp.Or(t.err, t.opts.check(recipe))
	return t
}

// recordFor returns the record of a call with ctx. A call for another process names that one, unless WithOwner is given.
// The ProcessID of that process is not known.
func (t *target) recordFor(ctx context.Context) record {
	r := t.record
	if process, ok := caller.Lookup(ctx); ok && !t.opts.named {
		r.Owner = process.String()
		r.OwnerID = ""
	}
	return r
}

// title is what errors call the locks.
func (t *target) title() string { return strings.Join(t.names, ", ") }

// isSimple reports a single lock without WithDelay.
func (t *target) isSimple() bool { return len(t.names) == 1 && t.opts.delay == 0 }

// open returns the session to use, which is live.
func (t *target) open(ctx context.Context) (*client.Session, error) {
	if t.err != nil {
		return nil, t.err
	}
	s := t.opts.session
	if s == nil {
		var err error
		if s, err = lifecycle.Session(ctx, t.client, nil); err != nil {
			return nil, err
		}
	}
	if err := s.Err(); err != nil {
		return nil, t.lost(leasedkey.Loss{Reason: err, At: time.Now()})
	}
	return s, nil
}

func (t *target) lost(loss leasedkey.Loss) error {
	return &LostError{Name: t.title(), Token: fence.Token(loss.Token), Reason: loss.Reason, At: loss.At}
}

// keys are the ones that a claim wants. They get their value when the claim has its turn.
func (t *target) keys(s *client.Session) []leasedkey.Key {
	keys := make([]leasedkey.Key, len(t.names))
	for i, name := range t.names {
		keys[i] = leasedkey.Key{Name: name + "/" + s.ID().String()}
	}
	return keys
}

// inSession calls claim with the session to use. If claim waits on the default session, it is called again after a short
// outage has ended that; see [lifecycle.Rejoin].
func (t *target) inSession(ctx context.Context, waits bool, claim func(*client.Session) (*hold, error)) (*hold, error) {
	for {
		s, err := t.open(ctx)
		if err != nil {
			return nil, err
		}
		h, err := claim(s)
		if err == nil || !waits || t.opts.session != nil {
			return h, err
		}
		if err := lifecycle.Rejoin(ctx, t.client, s, err); err != nil {
			return nil, err
		}
	}
}

// acquire waits for the locks.
func (t *target) acquire(ctx context.Context) (*hold, error) {
	h, err := t.inSession(ctx, true, func(s *client.Session) (*hold, error) { return t.await(ctx, s) })
	return h, t.wrap(err)
}

// await waits for the locks in one session.
func (t *target) await(ctx context.Context, s *client.Session) (*hold, error) {
	for _, name := range t.names {
		if _, fenced := fence.FromContext(ctx, name); fenced && leasedkey.Leads(ctx, t.client, name) { // only Leads allocates
			return nil, fmt.Errorf("%w: it leads the election %q, which has the same keys; use another name", ErrWouldDeadlock, name)
		}
	}
	if h, err := t.reenter(ctx, s); err != nil || h != nil {
		return h, err
	}
	h := newHold(ctx, t, s)
	c, err := leasedkey.Take(ctx, h.spec(s, t.keys(s)...))
	if err != nil {
		return nil, err
	}
	return h.run(ctx, c, (*queue).wait)
}

// try takes the locks if they are all free.
func (t *target) try(ctx context.Context) (*hold, error) {
	s, err := t.open(ctx)
	if err != nil {
		return nil, t.wrap(err)
	}
	if h, _ := t.reenter(ctx, s); h != nil { // what would deadlock is found held below
		return h, nil
	}
	h := newHold(ctx, t, s)
	c, err := leasedkey.Try(ctx, h.spec(s, t.keys(s)...))
	if err != nil {
		return nil, t.wrap(err)
	}
	if c == nil {
		return nil, t.heldHere(ctx)
	}
	h, err = h.run(ctx, c, (*queue).seize)
	return h, t.wrap(err)
}

// wrap makes an error of the package of what a claim returned, unless that is nil.
func (t *target) wrap(err error) error {
	if err == nil {
		return nil
	}
	var foreign *leasedkey.ForeignError
	if errors.As(err, &foreign) {
		i := strings.LastIndexByte(foreign.Key, '/')
		err = &ConflictError{Name: foreign.Key[:i], Key: foreign.Key, Recipe: layout.Unknown}
	}
	return fmt.Errorf("acquire lock %q: %w", t.title(), err)
}

// heldHere makes the error for locks one of which is taken inside this process.
func (t *target) heldHere(ctx context.Context) error {
	held := &HeldError{Name: t.names[0]}
	for _, name := range t.names {
		info, err := inspect(ctx, t.client, name, true)
		if err != nil {
			return t.wrap(err)
		}
		if len(info.Holders) > 0 {
			held.Name, held.Holder = name, info.Holders[0]
			break
		}
	}
	return held
}
