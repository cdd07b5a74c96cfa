package attempt

import "time"

// StallAfter is how long work must be pending, while none succeeds, until a queue or consumer group is stalled.
const StallAfter = 5 * time.Minute

// BurialsLast is how long after the last burial a queue or consumer group that buries everything counts as idle.
const BurialsLast = 15 * time.Minute

// Pending is a job or message that is due, runs, is snoozed or waits for a retry.
type Pending struct {
	// Since is when it became due, or any later time at which it was pending.
	Since time.Time
	// Timeout is that of its running attempt. It is zero if none runs, or that has no timeout.
	Timeout time.Duration
	// Started is when its running attempt began. It is zero if none runs, or that is not known.
	Started time.Time
	// Postponed is when it was first snoozed or had first failed. It is zero if neither has happened.
	Postponed time.Time
}

// Burials describes the work that has become dead letters since the last success.
type Burials struct {
	// Since is when the first of that work was pending, and Last is the time of the last burial.
	Since, Last time.Time
	// Several means that there was more than one burial.
	Several bool
}

// Pending returns the burials as one piece of work that keeps failing, if they have gone on for StallAfter. Work that is
// buried quickly is never pending for that long by itself. It returns nothing for a single burial or a short burst.
func (b Burials) Pending(now, succeeded time.Time) []Pending {
	since := b.Since
	if since.Before(succeeded) {
		since = succeeded
	}
	if !b.Several || b.Last.Sub(since) < StallAfter || now.Sub(b.Last) >= BurialsLast {
		return nil
	}
	return []Pending{{Since: since, Postponed: since}}
}

// overruns reports whether the work has run for StallAfter, and has no timeout that allows that.
func (w Pending) overruns(now time.Time) bool {
	return w.Timeout <= StallAfter && !w.Started.IsZero() && now.Sub(w.Started) >= StallAfter
}

// excused reports whether long work explains why nothing has succeeded: it runs within a timeout above StallAfter, and no other
// work overruns. Once any work was postponed, all attempts until the next success share one timeout, so that a series of
// failures or snoozes does not hide a stall.
func excused(now, succeeded time.Time, pending []Pending) bool {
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
	return timeout > StallAfter && min(failing, now.Sub(succeeded)) < timeout
}

// StallPossible reports whether the last success is old enough for a stall. If not, the pending work need not be read.
// A zero time means that it is not known.
func StallPossible(now, succeeded time.Time) bool {
	return !succeeded.IsZero() && now.Sub(succeeded) >= StallAfter
}

// StalledSince returns when a stall began, or the zero time if there is none. succeeded is the time of the last success.
func StalledSince(now, succeeded time.Time, pending []Pending) time.Time {
	if !StallPossible(now, succeeded) || excused(now, succeeded, pending) {
		return time.Time{}
	}
	oldest := now
	for _, w := range pending {
		if w.Since.Before(oldest) {
			oldest = w.Since
		}
	}
	switch {
	case now.Sub(oldest) < StallAfter:
		return time.Time{}
	case oldest.After(succeeded):
		return oldest
	}
	return succeeded
}
