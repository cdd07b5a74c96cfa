package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
)

// closeTimeout bounds each step of Close that waits for the cluster.
const closeTimeout = time.Second

// Close shuts down the client and all its views:
//
//  1. It lets pending releases finish, and recipes write what they have buffered.
//  2. It ends the sessions' contexts with [ErrClosed], and so those of locks, leaderships, functions and handlers.
//  3. It waits until the functions, handlers and actions that recipes are running have returned and have given up what they
//     held, and until handles are released. Meanwhile the leases are renewed and requests work, except those that need a
//     session, as enqueueing does.
//  4. It revokes the leases, also those of sessions that were lost or closed earlier, and ends watches and pending
//     calls with [ErrClosed].
//
// Close waits for a handle for at most the stop time of its session, and then revokes the lease. It waits for a function for
// at most the TTL, and then leaves that lease to expire, unless its session was lost. Both are logged. A function that calls
// Close itself thus waits for one TTL: it should cancel a context instead. Each wait for the cluster takes at most a second.
//
// Close thus does not wait for the end of an outage. If it cannot store results and releases, it logs a warning; they
// can then count as crashes, and finished work runs again. To keep the results through a short outage, cancel the
// context and wait for Run before calling Close.
//
// With nothing held, only the revocation takes time. Close returns when all of the client's goroutines have exited.
// Later calls wait for the first.
func (c *Client) Close() error {
	if c.core.closing.CompareAndSwap(false, true) {
		c.close()
	}
	<-c.core.closed
	return nil
}

// Closed reports whether Close has been called on the client or any of its views. It is a cheap, local call.
func (c *Client) Closed() bool { return c.core.closing.Load() }

// close defers its last steps, so that a panic in Config.Token or a hook leaves no lease renewed and no other Close waiting.
func (c *Client) close() {
	co := c.core
	defer close(co.closed)
	defer co.logLimits().Close()
	defer co.stop()
	co.beginClose()
	co.cleanups.wait(co.ctx, closeTimeout)
	leases := co.renewer.Seal()
	sessions := make([]*Session, len(leases))
	for i, l := range leases {
		sessions[i] = l.Owner().(sessionOwner).s
	}
	defer func() {
		stuck := co.endSessions(sessions, leases)
		co.revokeSessions(stuck)
	}()
	c.warnOfOtherNamespaces(sessions)
}

// endSessions ends the sessions, which have these leases, and waits for their holders and cleanups. It returns the leases
// whose functions have not returned.
func (co *core) endSessions(sessions []*Session, leases []*renew.Lease) (stuck []LeaseID) {
	// The holders of each session delay the revocation of all, so HoldersDelayRevocation must count them.
	for _, s := range sessions {
		done := s.beginRevocation()
		defer done()
	}
	// Sessions end first for this process, so that nothing relies on keys that the revocation is about to delete.
	for i, s := range sessions {
		l := leases[i]
		s.end(&SessionError{ID: s.id, Reason: ErrClosed, Renewed: time.Now().Add(-l.SinceRenewal())}, l.StopTime(), l.TTL())
		s.announce()
	}
	for i, s := range sessions {
		s.awaitHolders(co.ctx)
		if s.awaitFunctions() || s.leaseCtx.Err() != nil { // a lease that was lost is revoked in any case
			continue
		}
		if s.overrun.CompareAndSwap(false, true) {
			co.log.Warn("a function has not returned one TTL after Close; its lease is left to expire",
				"lease", s.id.String(), "ttl", leases[i].TTL(), "advice", "return when the context ends, or raise SessionTTL")
		}
		stuck = append(stuck, s.id)
	}
	// With a stuck function the cleanups have had a TTL, and some wait for that function.
	if len(stuck) == 0 && !co.cleanups.wait(co.ctx, closeTimeout) {
		co.log.Warn("Close has timed out on pending writes; finished jobs and messages may run again, and holds may count as crashed",
			"timeout", closeTimeout)
	}
	for _, s := range sessions {
		s.warnOfHolders()
	}
	return stuck
}

// Close ends the session locally at once, and with it the contexts of its holders. It waits until those have returned or
// released their handles, at most for the stop time. Then it revokes the lease, which deletes the attached keys. If ctx ends
// first, Close returns the error and the client continues in the background. ctx may be the session's own context.
// Config.RequestTimeout applies to the revocation if ctx has no deadline. Later calls do nothing. It is a request.
//
// Unlike [Client.Close], it counts as a crash for all that the session holds. Closing the default session ends all that
// recipes hold in it, and logs a warning if there is any.
func (s *Session) Close(ctx context.Context) error {
	ctx, cancel := ctxjoin.WithoutCancelFrom(ctx, s.ctx)
	defer cancel()
	defer s.beginRevocation()()
	live := s.Err() == nil
	s.lease.End(ErrSessionClosed) // a live session has more than the stop time left, so it needs no further renewal
	var err error
	s.revoked.Do(func() {
		if live {
			s.warnIfShared(ctx)
		}
		err = s.revoke(ctx)
	})
	if err != nil {
		return fmt.Errorf("close session %s: %w", s.id, err)
	}
	return nil
}

// revoke revokes the lease of a session that has ended, after its holders. It continues in the background after an error.
func (s *Session) revoke(ctx context.Context) error {
	co := s.core
	if !s.awaitHolders(ctx) {
		s.revokeLater(0)
		return fmt.Errorf("%w: the lease is revoked when its holders have stopped: %w", ErrUncertain, conn.ContextError(ctx))
	}
	s.warnOfHolders()
	ctx, cancel := co.bounded(ctx)
	defer cancel()
	err := co.revoke(ctx, s.id)
	if err == nil || errors.Is(err, ErrLeaseNotFound) {
		return nil
	}
	s.revokeLater(0)
	return err
}

// revokeSessions stops renewing all leases, and revokes those that are not in except. That includes those of
// sessions that have ended earlier.
func (co *core) revokeSessions(except []LeaseID) {
	var ids []LeaseID
	for _, id := range co.renewer.Close(ErrClosed) {
		ids = append(ids, LeaseID(id))
	}
	for _, s := range co.unrevokedSessions() {
		s.awaitHolders(co.ctx)
		s.warnOfHolders()
		if !slices.Contains(ids, s.id) {
			ids = append(ids, s.id)
		}
	}
	ctx, cancel := context.WithTimeout(co.ctx, closeTimeout)
	defer cancel()
	for _, id := range ids {
		if slices.Contains(except, id) {
			continue
		}
		if err := co.revoke(ctx, id); err != nil && !errors.Is(err, ErrLeaseNotFound) {
			co.log.Warn("cannot revoke the session's lease; it will expire", "lease", id.String(), "error", err)
		}
	}
}

// stop ends what is in flight, and waits for the client's goroutines.
func (co *core) stop() {
	co.mu.Lock()
	co.stopped = true
	co.mu.Unlock()
	co.cancel(ErrClosed)
	co.pool.Close()
	co.wg.Wait()
}

// warnOfOtherNamespaces logs if c is a view, and the sessions hold keys outside its namespace.
func (c *Client) warnOfOtherNamespaces(sessions []*Session) {
	if c.ns == c.core.cfg.Namespace {
		return
	}
	others := slices.DeleteFunc(c.core.heldKeys(c.core.ctx, sessions), func(key string) bool { return strings.HasPrefix(key, c.ns) })
	if len(others) > 0 {
		c.core.log.Warn("Close on a namespace closes the whole client, and ends what it holds in other namespaces",
			"namespace", c.ns, "keys", len(others), "first", others[0])
	}
}

// warnIfShared logs if s is the default session and holds keys.
func (s *Session) warnIfShared(ctx context.Context) {
	if s.core.own.current.Load() != s {
		return
	}
	if keys := s.core.heldKeys(ctx, []*Session{s}); len(keys) > 0 {
		s.core.log.Warn("Close on the default session ends all that the client holds in it; use NewSession for a separate one",
			"lease", s.id.String(), "keys", len(keys), "first", keys[0])
	}
}

// heldKeys returns the keys of the sessions, with their namespaces and without markers. It is for a warning, so it asks only
// if that would be logged, a member is connected and there is no outage. It omits what it cannot read quickly.
func (co *core) heldKeys(ctx context.Context, sessions []*Session) (keys []string) {
	if !co.log.Enabled(ctx, slog.LevelWarn) || co.pool.Ready(false) == nil || co.pool.Trouble() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, closeTimeout/2)
	defer cancel()
	for _, s := range sessions {
		if info, err := s.Client().TimeToLive(ctx, s.id); err == nil {
			keys = append(keys, slices.DeleteFunc(info.Keys, IsMarker)...)
		}
	}
	return keys
}

// LeaseContext returns the context in which a recipe gives up the session's keys. It is for the recipes only, and may
// change in any release.
//
// The context ends with [Session.Context], except in [Client.Close], where it lasts until the revocation or the trust
// deadline.
func (s *Session) LeaseContext() context.Context { return s.leaseCtx }

// Cleanup makes [Client.Close] wait a limited time for done to be called. It is for the recipes only, and may change in
// any release.
//
// A recipe calls Cleanup before it gives up keys, and must call done once. Close waits for up to a second before it
// ends the sessions, and for up to another second after their functions have returned.
func (c *Client) Cleanup() (done func()) {
	c.core.cleanups.add()
	return c.core.cleanups.done
}

// Closing returns a context that ends when [Client.Close] begins. It is for the recipes only, and may change in any
// release.
//
// A recipe uses it with [Client.Cleanup] to write what it has buffered.
func (c *Client) Closing() context.Context { return c.core.closingCtx }

// pending counts work that Close waits for. Unlike a sync.WaitGroup, it allows additions during a wait, and a limit on it.
type pending struct {
	mu   sync.Mutex // protects what follows
	n    int
	idle chan struct{} // made by wait; closed when n reaches zero
}

func (p *pending) add() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.n++
}

func (p *pending) done() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.n--
	if p.n == 0 && p.idle != nil {
		close(p.idle)
		p.idle = nil
	}
}

func (p *pending) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.n
}

// wait reports whether the count has reached zero before the timeout and the end of ctx.
func (p *pending) wait(ctx context.Context, timeout time.Duration) bool {
	p.mu.Lock()
	if p.n == 0 {
		p.mu.Unlock()
		return true
	}
	if p.idle == nil {
		p.idle = make(chan struct{})
	}
	idle := p.idle
	p.mu.Unlock()
	select {
	case <-idle:
		return true
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return false
}
