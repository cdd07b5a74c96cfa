package redelivery

import "time"

const (
	// restMin is the least length of a rest.
	restMin = 15 * time.Second
	// restGrowthMax is how many times longer than the first rest a later one can be.
	restGrowthMax = 8
)

// Health follows the timeouts of a member's calls, and says when the member rests (rule member-rest). The zero value is
// healthy. It is not safe for concurrent use.
type Health struct {
	timeouts int           // since the last success
	timeout  time.Duration // of the last call that has timed out
	rest     time.Duration // the length of the last rest, or zero if the member has recovered since
	until    time.Time     // the end of that rest
}

// Succeeded records a call that has succeeded.
func (h *Health) Succeeded() { h.timeouts = 0 }

// TimedOut records a call that has failed by its timeout. hangs says that the call has not returned.
func (h *Health) TimedOut(now time.Time, timeout time.Duration, hangs bool) {
	h.timeouts++
	h.timeout = timeout
	if hangs || h.timeouts > 1 {
		h.Rest(now)
	}
}

// InDoubt reports whether a call has timed out, and none has succeeded since.
func (h *Health) InDoubt() bool { return h.timeouts > 0 }

// Rest begins a rest that is twice as long as the last one, or restarts the current rest.
func (h *Health) Rest(now time.Time) {
	if !now.Before(h.until) {
		first := max(restMin, 2*h.timeout)
		h.rest = min(max(first, 2*h.rest), restGrowthMax*first)
	}
	h.until = now.Add(h.rest)
}

// Update reports whether the member rests. It ends the rest of a member that has recovered.
func (h *Health) Update(now time.Time, s Slots) (resting bool) {
	if !h.InDoubt() && !s.Hanging {
		*h = Health{}
	}
	return now.Before(h.until)
}

// Message is what a partition's owner knows about an unhandled message.
type Message struct {
	Timeout  time.Duration // of its calls, or zero
	Failures int
	Hangs    bool // in this member
}

// Action is what a member does about an attempt that is due.
type Action uint8

// The values of an Action.
const (
	Call Action = iota // call the handler
	Rest               // rest, so that another member gets the message, and ask again
	Fail               // count a failure without a call
	Wait               // ask again
)

// BeforeAttempt decides whether this member makes the next attempt of a message (rule member-retry). waited is the time
// since the attempt became due.
func BeforeAttempt(p Peers, s Slots, m Message, waited time.Duration) Action {
	switch {
	case m.Hangs:
		return afterHang(p, s, m, waited)
	case !s.InDoubt || m.Failures == 0 || !p.anotherIsAvailable():
		return Call
	case s.Running: // a success would end the doubt
		return Wait
	}
	return Rest
}

// afterHang is BeforeAttempt for a message that hangs in this member.
func afterHang(p Peers, s Slots, m Message, waited time.Duration) Action {
	switch {
	case s.Batches: // another message of the batch may be the cause; the member is exhausted, and so is busy anyway
		return Wait
	case p.anotherIsAvailable():
		return Rest
	case m.Timeout > 0 && waited >= m.Timeout: // as long as a call would take, or a short outage would use up all attempts
		return Fail
	}
	return Wait
}

// ExtraAttempts returns by how many attempts a message may exceed its limit, after its first timeout under this owner
// (rule member-extra-attempt).
func (p Peers) ExtraAttempts() int {
	if !p.anotherIsAvailable() {
		return 0
	}
	return len(p.Members) - 1
}
