package redelivery

import (
	"slices"
	"time"
)

const (
	// MarkedCallsMax limits the marked calls of a member that run at once (rule crash-probation). A call is marked if the
	// cursor counts it as a crash until it has ended.
	MarkedCallsMax = 256
	// rejoinTime is the time in which members that have only lost their sessions join again.
	rejoinTime = 2 * time.Second
)

// Crashes is the deaths of members during the marked calls of a message. It is immutable.
type Crashes struct {
	Count int
	// Runs has the Run ids of those members. A stored crash may have none.
	Runs []string
}

// With returns the crashes plus one for the member with the given Run id. The cursor stores the result during that
// member's marked call, so the crash stays counted if the member dies (rule crash-mark).
func (c Crashes) With(run string) Crashes {
	return Crashes{Count: c.Count + 1, Runs: append(slices.Clip(c.Runs), run)}
}

// WithoutRejoined returns the crashes whose members have not joined again. A member that has joined again had only lost
// its session (rule crash-mark).
func (c Crashes) WithoutRejoined(p Peers) Crashes {
	dead := slices.DeleteFunc(slices.Clone(c.Runs), p.alive)
	rejoined := len(c.Runs) - len(dead)
	return Crashes{Count: c.Count - rejoined, Runs: dead}
}

// CrashPolicy decides what a message's crashes mean.
type CrashPolicy struct {
	// MaxCrashes is at least 1.
	MaxCrashes int
}

// Buries reports whether a message becomes a dead letter without another call (rule crash-limit).
func (p CrashPolicy) Buries(c Crashes) bool { return c.Count >= p.MaxCrashes }

// RejoinWait returns how long a message waits for the members of its crashes to join again, before Buries decides
// (rule crash-limit). The wait is zero if it cannot change the decision.
func (p CrashPolicy) RejoinWait(c Crashes) time.Duration {
	if p.Buries(c) && len(c.Runs) > 0 {
		return rejoinTime
	}
	return 0
}

// Suspicion is what a partition's current owner knows about a message, beyond its Crashes. It is not stored.
type Suspicion uint8

// The values of a Suspicion.
const (
	NotSuspect Suspicion = iota
	// Suspect means that the message may have been running when the previous owner died, and was not called since
	// (rule crash-suspects).
	Suspect
	// Survived means that the owner has outlived the message's last call, so further calls are ordinary
	// (rule last-call-isolation).
	Survived
)

// Plan says how to make a call. The zero value is an ordinary call.
type Plan struct {
	// Marked means that the cursor counts the call as a crash until the call has ended (rule crash-mark).
	Marked bool
	// StartsAlone means that the call's [ProbationTime] overlaps with that of no other call (rule crash-probation).
	StartsAlone bool
	// RunsAlone means that no other marked call of the member runs beside the call (rule crash-probation).
	RunsAlone bool
	// Last means that the message has crashed before, and that one more crash buries it. The client's other handlers pause
	// during such a last call (rule last-call-isolation).
	Last bool
	// Delayed means that the member must first stay alive for [SurvivalTime] (rule last-call-delay).
	Delayed bool
}

// Alone reports whether the call restricts others. Its message is then in no batch.
func (p Plan) Alone() bool { return p.StartsAlone || p.RunsAlone }

// SuspicionAfter returns a message's Suspicion after a marked call with this plan has ended.
func (p Plan) SuspicionAfter() Suspicion {
	if p.Last {
		return Survived
	}
	return NotSuspect
}

// Plan returns how to call a message that is not buried.
func (p CrashPolicy) Plan(c Crashes, s Suspicion) Plan {
	crashed := c.Count > 0
	if s == Survived || s == NotSuspect && !crashed {
		return Plan{}
	}
	nextBuries := c.Count+1 >= p.MaxCrashes
	last := crashed && nextBuries
	return Plan{Marked: true, StartsAlone: crashed, RunsAlone: nextBuries, Last: last, Delayed: last && s == Suspect}
}

// SurvivalTime returns how long a last call is delayed (rule last-call-delay). If something other than the message
// kills the process, the process should die during this delay. The message's age is long enough for that, because no
// earlier call of the message can have run for longer.
func SurvivalTime(age time.Duration) time.Duration { return min(age, time.Minute) }

// ProbationTime returns for how long after its start a marked call is on probation, that is, delays the calls that must
// start alone (rule crash-probation). running counts the marked calls, the new call included. Each running call
// shortens the time, so that long calls do not run one after the other.
func ProbationTime(running int) time.Duration { return 10 * time.Second / time.Duration(running) }

// MarkedCallLimit returns how long a marked call may keep other marked calls waiting (rule crash-probation).
func MarkedCallLimit(timeout time.Duration) time.Duration { return max(time.Minute, timeout) }

// LastCallLimit returns how long a last call may keep the client's other last calls waiting (rule last-call-isolation).
func LastCallLimit(timeout time.Duration) time.Duration { return max(time.Hour, timeout) }

// IsolationLimit returns how long a last call may keep the client's other handlers waiting (rule last-call-isolation).
// Those handlers continue well before the last call's timeout, since the last call may depend on one of them.
func IsolationLimit(timeout time.Duration) time.Duration {
	if timeout > 0 {
		return min(time.Minute, timeout/2)
	}
	return time.Minute
}
