package lifecycle

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// holdersWait is how long a released key waits for the other holders, so that those that stop together end together.
const holdersWait = 50 * time.Millisecond

// Remains are the keys that a holder or waiter still has when its session has ended. The lease's revocation deletes them, but
// the client may keep the lease for its other holders, and a restarted cluster extends it. The keys would block others for
// that long, so every recipe passes them to [Remains.Delete], which decides when they go:
//
//	keys of                           deleted
//	a waiter, registration or worker  as soon as the owner has stopped
//	a holder (Held)                   likewise, but not before the lease could have expired, and only if other holders
//	                                  delay the revocation
//	a holder with a delay (Delayed)   as Held in Client.Close; otherwise only with the lease
//	any, if the lease is gone         not at all
//
// A holder's keys wait for the expiry because a program can release a lost handle while a goroutine still works under it.
// They prefer the revocation because the next holder may claim other keys of the lease, such as a registration's. For
// the same reason they go after the keys of an expired session's waiters and registrations.
//
// A gate's Open is a request that reports its result, so it deletes the key itself after [StopTimeLeft], and uses Remains if
// it fails.
type Remains struct {
	Client  *client.Client
	Session *client.Session
	// Attempt makes one attempt to delete the keys; see [Commit]. It must be idempotent, and spare a successor's keys.
	Attempt func(context.Context) error
	// Stopped, if set, is closed when the owner no longer relies on the keys.
	Stopped <-chan struct{}
	// Held says that the end of the session has interrupted a holder, so the deletion admits its successor.
	Held bool
	// Delayed says that the holder's crash starts a delay, and that waiters tell a crash by the end of the lease.
	Delayed bool
	// Scope, if set, makes the client's next call wait for the deletion after an expiry. It does not apply with Held.
	Scope *Scope
}

// Commit returns a Remains.Attempt that commits ops, also on a full store.
func Commit(c *client.Client, ops ...client.Op) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := c.Txn().Then(ops...).Commit(client.WithReserve(ctx))
		return err
	}
}

// DeleteFinished deletes the remains of a worker that has stopped.
func DeleteFinished(c *client.Client, s *client.Session, ops ...client.Op) {
	Remains{Client: c, Session: s, Attempt: Commit(c, ops...)}.Delete()
}

// Delete deletes the keys in the background. It does nothing if the session is live.
func (r Remains) Delete() {
	ended := r.Session.Err()
	switch {
	case ended == nil, errors.Is(ended, client.ErrSessionRevoked), errors.Is(ended, client.ErrClusterChanged):
	case r.Held && r.Delayed && !Closing(r.Session):
	case !r.Held && r.Scope != nil && errors.Is(ended, client.ErrSessionExpired):
		r.Scope.with(r.leaseScope()).Abandon(r.run)
	default:
		_ = r.Client.Go(r.run) // fails only after Close
	}
}

// leaseScope has the deletions of the session's waiters and registrations, in any namespace. No recipe accepts its name.
func (r Remains) leaseScope() Scope {
	scope := For(r.Client)
	scope.names = []string{"lease//" + r.Session.ID().String()}
	return scope
}

func (r Remains) run(life context.Context) {
	ctx, cancel := r.untilRevocation(life)
	defer cancel()
	if r.Stopped != nil {
		select {
		case <-r.Stopped:
		case <-ctx.Done():
			return
		}
	}
	if r.Held && !r.heldKeysAreDue(ctx) {
		return
	}
	_ = retry.Do(ctx, func() error { return r.Attempt(ctx) }) // after a refusal, the keys go with their lease
}

// untilRevocation returns a context that ends when the keys are left to the lease's revocation.
func (r Remains) untilRevocation(life context.Context) (context.Context, context.CancelFunc) {
	_, expired := earliestExpiry(r.Session)
	switch {
	case Closing(r.Session), r.Held && expired:
		return ctxjoin.WithCancel(r.Session.RenewalContext(), life) // the session may be another client's
	case r.Held: // after Session.Close; the handle may never be released
		return context.WithTimeout(life, r.Session.TTL())
	}
	return context.WithCancel(life)
}

// heldKeysAreDue waits until a holder's keys may go, and reports whether they must go without the revocation.
func (r Remains) heldKeysAreDue(ctx context.Context) bool {
	if wait := StopTimeLeft(r.Session); wait > 0 && !backoff.Sleep(ctx, wait) {
		return false
	}
	if !r.Session.HoldersDelayRevocation(ctx, holdersWait) {
		return false
	}
	return r.leaseScope().Settle(ctx) == nil
}

// StopTimeLeft returns the time until the lease of a session that has passed its trust deadline could expire, which is one
// stop time after that deadline. For any other session it is zero.
func StopTimeLeft(s *client.Session) time.Duration {
	expiry, expired := earliestExpiry(s)
	if !expired {
		return 0
	}
	return max(0, time.Until(expiry))
}

// earliestExpiry returns when the lease of s can expire, if s has ended at its trust deadline.
func earliestExpiry(s *client.Session) (expiry time.Time, expired bool) {
	ended, ok := errors.AsType[*client.SessionError](s.Err())
	if !ok || !errors.Is(ended, client.ErrSessionExpired) {
		return time.Time{}, false
	}
	return ended.Renewed.Add(s.TTL()), true
}
