package renew

import "time"

const (
	// driftPart is how much faster the server's clock may run: one part in a thousand.
	driftPart = 1000
	// The margin is the holder's time to stop before the lease can expire: a twentieth of the TTL, at most 250 ms.
	marginPart = 20
	marginMax  = 250 * time.Millisecond
)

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
}

func (d Deadline) margin() time.Duration { return min(marginMax, d.TTL/marginPart) }

// lifetime is the time from SentAt to the deadline.
func (d Deadline) lifetime() time.Duration { return d.TTL - d.TTL/driftPart - d.margin() }

// suspectAfter is the time from SentAt until the lease is Suspect.
func (d Deadline) suspectAfter() time.Duration { return d.TTL / 2 }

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

// suspended returns for how long the machine seems to have been suspended since SentAt, or 0 if for less than the margin.
// A wall clock that was set forward looks the same.
func (d Deadline) suspended(now Instant) time.Duration {
	if _, jump := now.since(d.SentAt); jump > d.margin() {
		return jump
	}
	return 0
}

// remaining is the time until the deadline, or 0.
func (d Deadline) remaining(now Instant) time.Duration {
	elapsed, jump := now.since(d.SentAt)
	return max(0, d.lifetime()-elapsed-jump)
}
