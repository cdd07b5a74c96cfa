package renew

import (
	"cmp"
	"time"
)

const (
	// driftPart is how much faster the server's clock may run: one part in a thousand.
	driftPart = 1000
	// The default stop time is a fifth of the TTL, at most 5 s.
	defaultStopPart = 5
	defaultStopMax  = 5 * time.Second
	// A jump of the wall clock counts as a suspension above a twentieth of the TTL, or above 250 ms.
	jumpPart = 20
	jumpMax  = 250 * time.Millisecond
)

// StopTimeMax returns the longest stop time for a TTL. It leaves a sixth of the TTL until a renewal is sent, and as much
// for its response.
func StopTimeMax(ttl time.Duration) time.Duration { return ttl - 2*(ttl/renewPart) }

// State is how far a lease can be relied on.
type State uint8

// The states of a lease; see the package comment.
const (
	Active State = iota
	Suspect
	Lost
)

// Instant is a moment on two clocks with a common origin. The monotonic clock never jumps, but stops while the machine
// is suspended. The wall clock keeps counting, but can be set.
type Instant struct{ Mono, Wall time.Duration }

// since returns the monotonic time from t0 to t, and how far the wall clock has run ahead of it in between.
func (t Instant) since(t0 Instant) (elapsed, jump time.Duration) {
	elapsed = t.Mono - t0.Mono
	return elapsed, max(0, (t.Wall-t0.Wall)-elapsed)
}

// SystemClock returns a function that reads the machine's clocks.
func SystemClock() func() Instant {
	start := time.Now()
	return func() Instant {
		now := time.Now()
		// Round(0) strips the monotonic reading, so that the second difference is one of wall clocks.
		return Instant{Mono: now.Sub(start), Wall: now.Round(0).Sub(start.Round(0))}
	}
}

// Deadline is the local deadline that follows from an acknowledged grant or renewal.
type Deadline struct {
	SentAt Instant       // before the request was sent
	TTL    time.Duration // from the response
	// StopTime is how long the deadline precedes the lease's earliest expiry. Zero selects the default.
	StopTime time.Duration
}

func (d Deadline) stopTime() time.Duration {
	return cmp.Or(d.StopTime, min(defaultStopMax, d.TTL/defaultStopPart))
}

// lifetime is the time from SentAt to the deadline.
func (d Deadline) lifetime() time.Duration { return d.TTL - d.TTL/driftPart - d.stopTime() }

// suspectAfter is the time from SentAt until the lease is Suspect: half the TTL, or less with a long stop time.
func (d Deadline) suspectAfter() time.Duration { return min(d.TTL/2, d.lifetime()/4*3) }

// State returns the lease's state at now.
func (d Deadline) State(now Instant) State {
	elapsed, _ := now.since(d.SentAt)
	switch {
	case d.remaining(now) == 0:
		return Lost
	case elapsed >= d.suspectAfter(), d.suspended(now) > 0:
		return Suspect
	}
	return Active
}

// suspended returns for how long the machine seems to have been suspended since SentAt, or 0 for a small jump.
// A wall clock that was set forward looks the same.
func (d Deadline) suspended(now Instant) time.Duration {
	if _, jump := now.since(d.SentAt); jump > min(jumpMax, d.TTL/jumpPart) {
		return jump
	}
	return 0
}

// remaining is the time until the deadline, or 0.
func (d Deadline) remaining(now Instant) time.Duration {
	return max(0, d.untilExpiry(now)-d.stopTime())
}

// untilExpiry is the time until the lease can expire on the server, or 0.
func (d Deadline) untilExpiry(now Instant) time.Duration {
	elapsed, jump := now.since(d.SentAt)
	return max(0, d.lifetime()+d.stopTime()-elapsed-jump)
}
