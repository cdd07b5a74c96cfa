package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/forever"
)

// State is how far a session can be trusted.
type State uint8

// The states of a session. Active and Suspect alternate; Lost is final.
const (
	// Active means that a renewal was acknowledged less than half a TTL ago.
	Active = State(renew.Active)
	// Suspect means that no renewal was acknowledged for half a TTL, or that the process was suspended since the last
	// one. The session can recover. With a stop time above a third of the TTL, it becomes Suspect sooner.
	Suspect = State(renew.Suspect)
	// Lost means that the local deadline passed, the server reported the lease gone, or the session was closed.
	Lost = State(renew.Lost)
)

// String returns "active", "suspect" or "lost".
func (s State) String() string {
	switch s {
	case Active:
		return "active"
	case Suspect:
		return "suspect"
	}
	return "lost"
}

// SessionOption is an option of NewSession.
type SessionOption interface{ applySession(*sessionConfig) }

type sessionConfig struct{ ttl, stopTime time.Duration }

type sessionOption func(*sessionConfig)

func (o sessionOption) applySession(c *sessionConfig) { o(c) }

// SessionTTL is the TTL of the session's lease, instead of Config.SessionTTL. Rounded up to whole seconds; the server
// may raise it.
func SessionTTL(ttl time.Duration) SessionOption {
	return sessionOption(func(c *sessionConfig) { c.ttl = forever.Cap(ttl) })
}

// Session is a lease that the client renews. It reports whether keys attached to the lease can still be relied on. It
// is safe for concurrent use. See "Sessions and trust" in the package documentation.
type Session struct {
	core   *core
	id     LeaseID
	ctx    context.Context // done when the session is lost
	cancel context.CancelCauseFunc
	lease  *renew.Lease

	// The three contexts end in this order: ctx, leaseCtx, renewalCtx.
	leaseCtx   context.Context // see LeaseContext
	endLease   context.CancelCauseFunc
	renewalCtx context.Context // see RenewalContext
	endRenewal context.CancelCauseFunc

	holders   pending // handles and functions; see Hold
	functions pending // see Enter
	ending    sync.Once
	stopBy    time.Time   // when the stop time is over; set before ctx ends
	returnBy  time.Time   // when the longest wait for holders is over; set before ctx ends
	overrun   atomic.Bool // it was logged that a wait for holders has run out

	revoked sync.Once   // Close has begun to revoke
	doubted atomic.Bool // Doubt was called, and Client.Session has not asked the server since

	mu      sync.Mutex    // protects changed
	changed chan struct{} // closed and replaced at each change of state
}

// Session returns the client's default session, which recipes share unless given another. It is created on first use
// and again after a loss; ctx applies only to its creation. The returned session may be Suspect. It is a request.
func (c *Client) Session(ctx context.Context) (*Session, error) {
	return c.core.own.get(ctx, c)
}

// NewSession creates a separate session; ctx applies only to its creation. The caller should Close it. Closing the
// client also closes it. On a full store its lease comes from the reserve (see [WithReserve]). It is a request.
func (c *Client) NewSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	conf := sessionConfig{ttl: c.core.cfg.SessionTTL, stopTime: c.core.cfg.SessionStopTime}
	for _, o := range opts {
		o.applySession(&conf)
	}
	if err := checkStopTime(conf.stopTime, conf.ttl); err != nil {
		return nil, fmt.Errorf("new session: %w", err)
	}
	if c.core.renewer.Sealed() {
		return nil, &Error{Op: "new session", Kind: ErrClosed}
	}
	g, err := c.core.grant(WithReserve(ctx), conf.ttl, conf.stopTime)
	if err != nil {
		return nil, fmt.Errorf("new session: %w", err)
	}
	s := &Session{core: c.core, id: g.id, changed: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.leaseCtx, s.endLease = context.WithCancelCause(context.Background())
	s.renewalCtx, s.endRenewal = context.WithCancelCause(context.Background())
	if s.lease, err = c.core.renewer.Add(int64(g.id), g.Deadline, sessionOwner{s}); err != nil {
		s.cancel(err)
		s.endLease(err)
		s.endRenewal(err)
		if !errors.Is(err, renew.ErrLimit) {
			return nil, &Error{Op: "new session", Kind: ErrClosed}
		}
		c.core.revokeLater(g.id)
		return nil, notAdded("new session", ErrLimit, renew.LeasesMax, "sessions")
	}
	s.observe()
	return s, nil
}

// sessionOwner passes what the renewer reports on to a session.
type sessionOwner struct{ s *Session }

func (o sessionOwner) StateChanged() { o.s.announce() }

func (o sessionOwner) Ended() { o.s.endRenewal(o.s.Err()) }

func (o sessionOwner) Lost(end renew.End) (keep bool) {
	s, co := o.s, o.s.core
	err := &SessionError{ID: s.id, Reason: end.Reason, Renewed: time.Now().Add(-end.Elapsed - end.Suspended), cause: end.Cause}
	switch {
	case errors.Is(end.Reason, renew.ErrRevoked):
		err.Reason = ErrSessionRevoked
	case errors.Is(end.Reason, renew.ErrExpired):
		err.Reason, err.cause = ErrSessionExpired, co.whyExpired(end)
	}
	s.end(err, end.StopTime, end.TTL)
	s.endLease(err)
	s.announce()
	if !err.lost() {
		return false
	}
	co.start(func() { // the renewer's mutex is held, so a blocked log would keep the other sessions from expiring
		co.log.Warn("session lost", "lease", s.id.String(), "reason", err.Reason, "cause", err.cause, "since_renewal", end.Elapsed+end.Suspended)
	})
	if errors.Is(err.Reason, ErrSessionRevoked) {
		return false
	}
	// A program's own keys have the rest of the TTL. Only monotonic time counts: the wall clock may have been set.
	s.revokeLater(end.TTL - end.Elapsed)
	if s.holders.count() == 0 {
		return false
	}
	return co.start(s.renewForHolders)
}

// whyExpired returns why no renewal was acknowledged in time, or nil if that is not known.
func (co *core) whyExpired(end renew.End) error {
	if end.Suspended > 0 {
		return fmt.Errorf("the machine was suspended, or its clock set forward, for %v", end.Suspended.Round(time.Millisecond))
	}
	if errors.Is(end.Cause, ErrUnauthenticated) {
		return end.Cause
	}
	if e := co.pool.Refusal(); errors.Is(e, ErrUnauthenticated) {
		return e // a login can take longer than a stream may take to open
	}
	return cmp.Or(co.pool.Why(), end.Cause)
}

// ID returns the session's lease, to attach keys to.
func (s *Session) ID() LeaseID { return s.id }

// TTL returns the lease's TTL as the server granted it last.
func (s *Session) TTL() time.Duration { return s.lease.TTL() }

// State returns the session's state now. It is a cheap, local call.
func (s *Session) State() State {
	state, _ := s.look()
	return state
}

// Remaining returns how long the session stays valid if no further renewal succeeds, or zero if it is lost. Time for
// which the process may have been suspended is subtracted. It is a cheap, local call; make it right before each side
// effect that relies on the session.
func (s *Session) Remaining() time.Duration {
	_, remaining := s.look()
	return remaining
}

func (s *Session) look() (State, time.Duration) {
	if s.ctx.Err() != nil {
		return Lost, 0
	}
	state, remaining := s.lease.State()
	return State(state), remaining
}

// Doubt requests an immediate renewal without waiting for it. It is for the recipes only, and may change in any
// release.
//
// Call it after an error such as [ErrLeaseNotFound] suggests that the lease is gone. If it is, the session becomes Lost
// when the response arrives, rather than up to a sixth of a TTL later. [Client.Session] asks the server before it
// returns this session again.
func (s *Session) Doubt() {
	s.doubted.Store(true)
	s.lease.RenewNow()
}

// gone reports whether the session is Lost, and asks the server if that is not known here. It is for a caller that was
// told that some lease does not exist.
func (s *Session) gone(ctx context.Context) bool {
	if s.State() != Lost {
		if _, err := s.core.keepAliveOnce(ctx, s.id); errors.Is(err, ErrLeaseNotFound) {
			s.lease.End(ErrSessionRevoked)
		}
	}
	return s.State() == Lost
}

// survivesDoubt asks the server about a doubted session, so that a caller that has just met its revocation and tries
// again gets a new one. Without a response the session still counts.
func (s *Session) survivesDoubt(ctx context.Context) bool {
	if !s.doubted.Load() {
		return true
	}
	defer s.doubted.Store(false)
	return !s.gone(ctx)
}

// Context returns a context that is done when the session is Lost. Its cause is a [*SessionError], which is
// [ErrSessionLost] after a loss and [ErrSessionClosed] after Close.
func (s *Session) Context() context.Context { return s.ctx }

// Err returns nil while the session is not Lost, then the cause of its Context.
func (s *Session) Err() error { return context.Cause(s.ctx) }

// States yields the state now and after each change, and ends after Lost or when ctx is done. A slow loop sees the
// latest state only. It is a wait.
func (s *Session) States(ctx context.Context) iter.Seq[State] {
	return func(yield func(State) bool) {
		for first, last := true, Lost; ; first = false {
			changed := s.changes() // before looking, so that nothing is missed in between
			state := s.State()
			if first || state != last {
				if !yield(state) || state == Lost {
					return
				}
				last = state
			}
			select {
			case <-changed:
			case <-s.ctx.Done():
			case <-ctx.Done():
				return
			}
		}
	}
}

// Client returns the client that the session belongs to, without a namespace.
func (s *Session) Client() *Client { return &Client{core: s.core} }

func (s *Session) changes() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// announce wakes all that wait for a change of state.
func (s *Session) announce() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.changed)
	s.changed = make(chan struct{})
}

// ownSession is the client's own session, made on demand by one caller at a time.
type ownSession struct {
	turn    chan struct{} // holds one element: the right to make a session
	current atomic.Pointer[Session]
}

func (o *ownSession) init() {
	o.turn = make(chan struct{}, 1)
	o.turn <- struct{}{}
}

func (o *ownSession) get(ctx context.Context, c *Client) (*Session, error) {
	if s := o.live(); s != nil && !s.doubted.Load() {
		return s, nil
	}
	ctx, cancel := c.core.bounded(ctx)
	defer cancel()
	select {
	case <-o.turn:
	case <-ctx.Done():
		e := &Error{Op: "session", Kind: ErrUnavailable, causes: []error{conn.ContextError(ctx)}}
		if why := c.core.pool.Why(); why != nil {
			e.join(why)
		}
		return nil, e
	case <-c.core.ctx.Done():
		return nil, &Error{Op: "session", Kind: ErrClosed}
	}
	defer func() { o.turn <- struct{}{} }()
	if s := o.live(); s != nil && s.survivesDoubt(ctx) {
		return s, nil
	}
	s, err := c.NewSession(ctx)
	if err == nil {
		o.current.Store(s)
	}
	return s, err
}

func (o *ownSession) live() *Session {
	if s := o.current.Load(); s != nil && s.State() != Lost {
		return s
	}
	return nil
}
