package election

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/healthcheck"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

var reporter = &report.Recipe{Name: hooks.Election, Lost: "leadership was lost", Outcomes: []report.Outcome{
	{Err: ErrResigned, Is: hooks.OK}, {Err: ErrDeleted, Is: hooks.Deleted}, {Err: ErrDetached, Is: hooks.Detached},
}}

// Election is a named election. All Election values with the same name, in any process, are the same election;
// [Election.IsLeader] speaks for the campaigns of one value. It is safe for concurrent use.
type Election[T any] struct {
	client  *client.Client
	name    string
	keys    keys
	scope   lifecycle.Scope
	codec   client.Codec[T]
	session *client.Session // nil for the client's own
	record  record
	health  *healthcheck.Checker // nil without WithHealth
	err     error                // what is wrong with the name or the options; each call returns it

	replaced atomic.Bool // no earlier candidate with our identity is left to look for
	last     localTerm
}

// New returns the named election without contacting the cluster. If the name is invalid, every call returns [ErrName].
func New[T any](c *client.Client, name string, opts ...Option) *Election[T] {
	var o options
	for _, opt := range opts {
		opt(&o)
	}
	e := &Election[T]{
		client: c, name: name, keys: keys(name), scope: lifecycle.For(c, name), session: o.session,
		record: record{
			ID: layout.TruncateText(o.identity, identityBytesMax), Digest: layout.IdentityDigest(o.identity, identityBytesMax),
			Priority: o.priority, Preempts: o.preempt,
		},
	}
	if o.health.Check != nil {
		e.health = e.newChecker(o.health)
	}
	e.codec, e.err = codecOf[T](o.codec)
	if err := layout.CheckLockName(ErrName, name); err != nil {
		e.err = err
	}
	e.replaced.Store(o.identity == "")
	return e
}

// Name returns the election's name.
func (e *Election[T]) Name() string { return e.name }

// Campaign joins the election with the value val and waits until it leads. Candidates lead in the order in which they
// joined, except for priorities and handovers. Goroutines that share a session lead one after another, in the order of
// their calls. It is a wait.
//
// ctx applies only to the wait: the leadership then lasts until Resign or a loss. A Campaign that gives up leaves no
// candidate; a request still in flight is undone in the background. If an outage ends the client's default session, and is
// over before that session's lease could expire, the candidate joins again, provided that the holders of all lost sessions
// finish within a quarter of the stop time.
//
// Errors include ctx's error, [ErrLost] if the session ended or the key was deleted, [ErrConflict], [ErrName], the
// codec's error, the client's errors that waiting cannot resolve, and [ErrWouldDeadlock].
func (e *Election[T]) Campaign(ctx context.Context, val T) (*Leadership[T], error) {
	e.last.campaigned.Store(true)
	wait := reporter.Wait(ctx, e.client, e.name)
	proposal, err := e.encode(val)
	if err == nil && e.waitsForItself(ctx) {
		err = ErrWouldDeadlock
	}
	for err == nil {
		var l *Leadership[T]
		l, err = e.stand(ctx, proposal)
		if err == nil {
			elected := func() {
				_ = wait.End(nil)
				reporter.Hold(l.ctx, e.client, e.name)
			}
			callback.UndoOnPanic(elected, func() { _ = l.leave(ctx) }) // if a hook panics, the caller gets no handle
			return l, nil
		}
		if errors.Is(err, errRejoin) || ctx.Err() == nil && (errors.Is(err, errPassed) || errors.Is(err, ErrUnhealthy)) {
			err = nil // stand again: at the tail of the line, when healthy
		}
	}
	return nil, fmt.Errorf("campaign for %q: %w", e.name, wait.End(err))
}

func (e *Election[T]) encode(val T) ([]byte, error) {
	if e.err != nil {
		return nil, e.err
	}
	b, err := e.codec.Encode(val)
	return bytes.Clone(b), err // it may be the caller's buffer, and is kept for later campaigns
}

// errRejoin means that a short outage has ended the default session of a waiting candidate.
var errRejoin = errors.New("session was replaced")

// stand is one candidacy. It ends with errPassed when the turn came and was passed to another, with ErrUnhealthy when its
// health check failed, and with errRejoin.
func (e *Election[T]) stand(ctx context.Context, proposal []byte) (*Leadership[T], error) {
	if err := e.health.Await(ctx); err != nil {
		return nil, err
	}
	s, err := e.open(ctx)
	if err != nil {
		return nil, err
	}
	l, err := e.standIn(ctx, s, proposal)
	if err == nil || e.session != nil {
		return l, err
	}
	if err := lifecycle.Rejoin(ctx, e.client, s, err); err != nil {
		return nil, err
	}
	return nil, errRejoin
}

// standIn is stand in a live session.
func (e *Election[T]) standIn(ctx context.Context, s *client.Session, proposal []byte) (*Leadership[T], error) {
	l := newLeadership(e)
	claim, err := leasedkey.Take(ctx, l.spec(ctx, s, proposal))
	if err != nil {
		return nil, err
	}
	l.claim = claim
	standing, cancel := context.WithCancelCause(ctx)
	var checker sync.WaitGroup
	defer checker.Wait()
	defer cancel(nil)
	if e.health != nil {
		checker.Go(func() { e.watchHealth(standing, cancel) })
	}
	rule := &candidateRule{claim: l.claim, keys: e.keys, own: s.ID().String(), record: e.record}
	err = l.claim.Run(standing, func(ctx context.Context) error {
		former, err := e.predecessors(ctx, s)
		if err != nil {
			return err
		}
		entry := leasedkey.Entry{If: []client.Compare{leasedkey.Readable(e.keys.next())}, Then: rule.Reads(0)}
		view, created, err := l.claim.Create(ctx, entry)
		if err != nil {
			return err
		}
		if err := e.replace(ctx, l.claim, former); err != nil {
			return err
		}
		if !created || len(former) > 0 {
			return leasedkey.Await(ctx, l.claim, rule, nil)
		}
		return leasedkey.Await(ctx, l.claim, rule, &view)
	})
	var foreign *leasedkey.ForeignError
	if errors.As(err, &foreign) {
		err = &ConflictError{Name: e.name, Key: foreign.Key, Recipe: foreign.Recipe}
	}
	if err != nil {
		return nil, err
	}
	l.begin(rule)
	return l, nil
}

// recordFor returns the record of a candidacy in s. Without an identity, a candidate for another process has that process's
// name as its ID. The name is no identity, so the record gets a digest that no predecessor or successor has.
func (e *Election[T]) recordFor(ctx context.Context, s *client.Session) record {
	r := e.record
	if process, ok := caller.Lookup(ctx); ok && r.ID == "" {
		r.ID = process.String()
		r.Digest = s.ID().String()
	}
	return r
}

// open returns the session to use, which is live.
func (e *Election[T]) open(ctx context.Context) (*client.Session, error) {
	s := e.session
	if s == nil {
		var err error
		s, err = lifecycle.Session(ctx, e.client, func(err error) { reporter.Trouble(e.client, e.name, err) })
		if err != nil {
			return nil, err
		}
	}
	if err := s.Err(); err != nil {
		return nil, e.lost(leasedkey.Loss{Reason: err, At: time.Now()})
	}
	return s, nil
}

func (e *Election[T]) lost(loss leasedkey.Loss) error {
	return &LostError{Name: e.name, Term: fence.Token(loss.Token), Reason: loss.Reason, At: loss.At}
}
