package redelivery

import "time"

const (
	// slowFactor is how many times its expected duration something may take before that is unusual.
	slowFactor      = 4
	stallTimeoutMin = 5 * time.Second
)

// Slots is the state of this member's slots at one moment.
type Slots struct {
	Batches bool          // all calls run in the user's one loop
	Timeout time.Duration // the member's handler timeout, or zero

	Busy      bool          // as last decided, by either rule
	InDoubt   bool          // see [Health.InDoubt]
	Running   bool          // a slot is in use by a call that does not hang
	Hanging   bool          // a call hangs
	Exhausted bool          // a call hangs in each slot
	Free      bool          // a slot is free
	Wanted    bool          // a message waits for a slot
	Started   uint64        // counts the calls
	Slowest   time.Duration // see [Slowest]; zero until a call has returned
}

// Slowest returns the duration of the slowest recent call, after another has returned. An outlier is forgotten after a
// few hundred calls. The result is never zero.
func Slowest(before, took time.Duration) time.Duration { return max(took, before-before/64, 1) }

// StallTimeout returns how long the member may have no free slot and start no call before it counts as busy. A busy
// member hands its partitions over to the other members (rule member-no-slot).
func (s Slots) StallTimeout() time.Duration {
	return max(stallTimeoutMin, s.Timeout, slowFactor*s.Slowest)
}

// Progress follows a member's slots over time. The zero value is ready. It is not safe for concurrent use.
type Progress struct {
	started uint64 // Slots.Started at the last update
	last    time.Time
	busy    bool
}

// Update reports whether the member is busy (rule member-no-slot): either a call hangs in each slot, or a message waits
// for a slot and the member has made no progress for StallTimeout. Progress is a free slot or a new call. A stalled
// member stays busy until it makes progress, even after it has handed the waiting messages over.
func (p *Progress) Update(now time.Time, s Slots) (busy bool) {
	if s.Started != p.started || s.Free {
		p.started = s.Started
		p.last = now
	}
	stalled := now.Sub(p.last) > s.StallTimeout() && (p.busy || s.Wanted)
	p.busy = stalled || s.Exhausted
	return p.busy
}

// Last returns when Update last found a free slot or a new call.
func (p *Progress) Last() time.Time { return p.last }
