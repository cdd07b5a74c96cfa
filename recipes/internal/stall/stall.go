// Package stall is the one rule that tells whether a queue or a consumer group makes progress: it is stalled when work has
// been pending for five minutes on end and none has succeeded. It has no clock and does no I/O.
package stall

import "time"

// After is how long work must be pending without a success.
const After = 5 * time.Minute

// Work is a job or message that is due, runs, is snoozed or waits for a retry.
type Work struct {
	// Since is when it became due, or any later time at which it was pending.
	Since time.Time
	// Timeout is that of its running attempt. It is zero if none runs, or that has no timeout.
	Timeout time.Duration
	// Started is when its running attempt began. It is zero if none runs, or that is not known.
	Started time.Time
	// Postponed is when it was first snoozed or had first failed. It is zero if neither has happened.
	Postponed time.Time
}

// overruns reports whether the work has run for After, and has no timeout that allows that.
func (w Work) overruns(now time.Time) bool {
	return w.Timeout <= After && !w.Started.IsZero() && now.Sub(w.Started) >= After
}

// excused reports whether long work explains why nothing has succeeded: it runs within a timeout above After, and no other
// work overruns. Once any work was postponed, all attempts until the next success share one timeout, so that a series of
// failures or snoozes does not hide a stall.
func excused(now, succeeded time.Time, pending []Work) bool {
	var timeout, failing time.Duration
	for _, w := range pending {
		if w.overruns(now) {
			return false
		}
		timeout = max(timeout, w.Timeout)
		if !w.Postponed.IsZero() {
			failing = max(failing, now.Sub(w.Postponed))
		}
	}
	return timeout > After && min(failing, now.Sub(succeeded)) < timeout
}

// Possible reports whether the last success is old enough for a stall. If not, the pending work need not be read.
// A zero time means that it is not known.
func Possible(now, succeeded time.Time) bool {
	return !succeeded.IsZero() && now.Sub(succeeded) >= After
}

// Since returns when a stall began, or the zero time if there is none. succeeded is the time of the last success.
func Since(now, succeeded time.Time, pending []Work) time.Time {
	if !Possible(now, succeeded) || excused(now, succeeded, pending) {
		return time.Time{}
	}
	oldest := now
	for _, w := range pending {
		if w.Since.Before(oldest) {
			oldest = w.Since
		}
	}
	switch {
	case now.Sub(oldest) < After:
		return time.Time{}
	case oldest.After(succeeded):
		return oldest
	}
	return succeeded
}
