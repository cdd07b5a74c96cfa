package worker

import (
	"encoding/json"
	"slices"
	"time"
)

const (
	// longAttempt is after how long an attempt's start time is stored. It is also the least time between such writes.
	longAttempt = 5 * time.Second
	// startsMax limits the start times of a member.
	startsMax = 1024
)

// startTimes stores when a member's long attempts began, so that operators see for how long a job has been running.
// Short attempts cause no write. Only the loop uses startTimes.
type startTimes struct {
	jobs jobList
	loop *mailbox
	// publish writes the value in a background task, which calls failed after an error.
	publish func(value []byte, failed func())

	lastWrite time.Time
}

// upkeep stores the start times of all long attempts, if one of them is not stored yet. The times of attempts that have
// ended stay until the next write, which is harmless because readers look up only running jobs.
func (s *startTimes) upkeep(now time.Time) {
	if now.Sub(s.lastWrite) < longAttempt {
		return
	}
	long := s.longJobs(now)
	isNew := func(j *job) bool { return !j.startStored }
	if !slices.ContainsFunc(long, isNew) {
		return
	}
	starts := make(map[string]int64) // by job ID, in ms since 1970
	for _, j := range long {
		starts[j.id()] = j.began.UnixMilli()
		j.startStored = true
	}
	value, _ := json.Marshal(starts) // cannot fail
	s.lastWrite = now
	s.publish(value, func() {
		// One job with an unstored time makes a later upkeep write all times again.
		s.loop.post(func() { long[0].startStored = false })
	})
}

// longJobs returns up to startsMax jobs whose current attempts have taken at least longAttempt.
func (s *startTimes) longJobs(now time.Time) []*job {
	var long []*job
	for j := range s.jobs.all() {
		if len(long) == startsMax {
			break
		}
		if !j.began.IsZero() && now.Sub(j.began) >= longAttempt {
			long = append(long, j)
		}
	}
	return long
}
