package renew

import (
	"sync/atomic"
	"time"
)

// Lease is a lease that a [Renewer] renews. It is safe for concurrent use.
type Lease struct {
	renewer  *Renewer
	id       int64
	owner    Owner
	deadline atomic.Pointer[Deadline] // never nil; written with Renewer.mu held
	lost     atomic.Bool              // set with Renewer.mu held, after the owner was told

	// Protected by Renewer.mu.
	ended       bool          // it is no longer renewed
	reported    State         // to the owner
	dueAt       time.Duration // monotonic: when the next renewal is sent
	outstanding bool          // a renewal has had no response
	sentAt      Instant       // of that renewal
}

// TTL returns the TTL that the server granted last.
func (l *Lease) TTL() time.Duration { return l.deadline.Load().TTL }

// StopTime returns how long the local deadline precedes the lease's earliest expiry.
func (l *Lease) StopTime() time.Duration { return l.deadline.Load().stopTime() }

// Owner returns the owner that was passed to [Renewer.Add].
func (l *Lease) Owner() Owner { return l.owner }

// SinceRenewal returns the monotonic time since the last acknowledged renewal was sent.
func (l *Lease) SinceRenewal() time.Duration {
	return l.renewer.cfg.Now().Mono - l.deadline.Load().SentAt.Mono
}

// UntilExpiry returns the time until the lease can expire on the server, or 0.
func (l *Lease) UntilExpiry() time.Duration {
	return l.deadline.Load().untilExpiry(l.renewer.cfg.Now())
}

// State returns the lease's state and the time until its local deadline. It reads the clocks, so it is right even
// before the Renewer has run again after a pause.
func (l *Lease) State() (State, time.Duration) {
	if l.lost.Load() {
		return Lost, 0
	}
	r := l.renewer
	d, now := l.deadline.Load(), r.cfg.Now()
	if state := d.State(now); state != Lost && d.suspended(now) == 0 {
		return state, d.remaining(now)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wake.Notify()
	now = r.cfg.Now()
	r.updateLocked(l, now)
	if l.lost.Load() {
		return Lost, 0
	}
	return l.reported, l.deadline.Load().remaining(now)
}

// RenewNow sends a renewal at once, unless one is outstanding.
func (l *Lease) RenewNow() {
	r := l.renewer
	r.mu.Lock()
	defer r.mu.Unlock()
	l.dueAt = r.cfg.Now().Mono
	r.wake.Notify()
}

// End stops renewing the lease, unless it has ended already.
func (l *Lease) End(reason error) {
	r := l.renewer
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endLocked(l, reason, nil)
}
