package redelivery

import (
	"slices"
	"time"
)

const (
	// MarkedCallsMax limits the marked calls of a member that run at once (C5).
	MarkedCallsMax = 256
	// rejoinTime is the time in which members that have only lost their sessions join again.
	rejoinTime = 2 * time.Second
)

// Crashes is the deaths of members during the marked calls of a message. It is immutable.
type Crashes struct {
	Count int
	// Runs has the Run ids of those members. Earlier releases count a crash without one.
	Runs []string
}

// With returns the crashes that the cursor stores during a member's marked call (C2).
func (c Crashes) With(run string) Crashes {
	return Crashes{Count: c.Count + 1, Runs: append(slices.Clip(c.Runs), run)}
}

// WithoutRejoined returns the crashes whose members have not joined again (C2).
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

// Buries reports whether a message becomes a dead letter without another call (C3).
func (p CrashPolicy) Buries(c Crashes) bool { return c.Count >= p.MaxCrashes }

// RejoinWait returns how long a message waits before Buries decides (C3). It is zero if waiting cannot change that.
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
	Suspect              // it may have been running when the previous owner died, and was not called since (C1)
	Survived             // it has had its last call, and the owner is alive (C6)
)

// Plan says how to make a call. The zero value is an ordinary call.
type Plan struct {
	// Marked means that the cursor counts the call as a crash until it has ended (C2).
	Marked bool
	// StartsAlone and RunsAlone restrict the marked calls beside it (C5).
	StartsAlone, RunsAlone bool
	// Last means that the client's other handlers pause (C6).
	Last bool
	// Delayed means that the member must first stay alive for [SurvivalTime] (C4).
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

// SurvivalTime returns how long a last call is delayed, so that a process that dies without the message does so
// first (C4). None of the earlier calls can have run for longer than the message's age.
func SurvivalTime(age time.Duration) time.Duration { return min(age, time.Minute) }

// ProbationTime returns how long a marked call is on probation (C5). running counts the marked calls, itself included.
// Each shortens the time, so that long calls do not run one after the other.
func ProbationTime(running int) time.Duration { return 10 * time.Second / time.Duration(running) }

// MarkedCallLimit returns how long a marked call may keep other marked calls waiting (C5).
func MarkedCallLimit(timeout time.Duration) time.Duration { return max(time.Minute, timeout) }

// LastCallLimit returns how long a last call may keep the client's other last calls waiting (C6).
func LastCallLimit(timeout time.Duration) time.Duration { return max(time.Hour, timeout) }

// IsolationLimit returns how long a last call may keep the client's other handlers waiting (C6). They continue well
// before its timeout, since its handler may need one of them.
func IsolationLimit(timeout time.Duration) time.Duration {
	if timeout > 0 {
		return min(time.Minute, timeout/2)
	}
	return time.Minute
}
