package redelivery

import (
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// PassTime is how long a member is busy after [Pass]. A busy member gives up its partitions, and another member needs
	// this time to claim them (rule busy-passing).
	PassTime = time.Second
	// hangingCallsMax is how many calls of a message may hang in one member.
	hangingCallsMax = 2
	// hangingMembersMax is in how many members a message may hang. The last of them must have been healthy.
	hangingMembersMax = 3
)

// Message is what a partition's owner knows about the timeouts and hangs of an unhandled message.
type Message struct {
	Offset      store.Offset
	Timeout     time.Duration // of its calls, or zero
	Failures    int
	Timeouts    Timeouts
	HangingHere int  // its calls that hang in this member
	Attempted   bool // by this owner
}

// HangAction is what a message's hanging calls mean for its next attempt.
type HangAction uint8

// The values of a HangAction.
const (
	Call HangAction = iota // call the handler
	Pass                   // be busy for PassTime, and ask again
	Fail                   // count a failure without a call
	Wait                   // ask again
)

// AfterHangs decides on the next attempt of a message that has hanging calls: calls that were abandoned and still
// occupy a slot. It prefers another member for the attempt, and limits the slots that one message can occupy. A member
// is healthy if no call hangs in it. waited is the time since AfterHangs was first called for this attempt.
func AfterHangs(p Peers, s Slots, m Message, waited time.Duration) HangAction {
	elsewhere := p.HangingElsewhere(m.Offset)
	members := min(m.HangingHere, 1) + elsewhere
	switch {
	case m.HangingHere > 0 && s.Batches: // rule hang-batch-loop; the member is exhausted while the call waits
		return Call
	case m.HangingHere > 0 && elsewhere == 0 && p.anotherCanTake(): // rule hang-pass-first
		return Pass
	case members <= 1 && m.HangingHere < hangingCallsMax: // rule hang-call-again
		return Call
	case members < hangingMembersMax && s.Healthy: // rule hang-third-member
		return Call
	case members < hangingMembersMax && p.anotherIsHealthy(): // rule hang-pass-to-healthy
		return Pass
	case m.Timeout > 0 && (m.Failures > 0 || waited >= m.Timeout): // rule hang-fail
		// Calls are also abandoned after a lost session or a drain. The message is at fault only once a timeout has passed.
		return Fail
	}
	return Wait // rule hang-wait
}
