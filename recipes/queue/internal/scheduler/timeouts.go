package scheduler

import "maps"

const (
	// passForTimeout is the least time in ms for which a job that has timed out is left to the other workers.
	passForTimeout = 30_000
	// timeoutKept is for how many ms a timeout is remembered after that. Another worker has probably ended the job.
	timeoutKept = 24 * 3_600_000
	timeoutsMax = 4096
)

// timeouts has the jobs that have timed out in this worker, and for how long each is left to workers that have not
// tried it. The worker may be at fault, so the wait lets a busy one finish a job. It ends, since the others may take none.
type timeouts map[string]timeout

type timeout struct {
	passFor int64 // ms
	due     int64 // of the retry, in ms since 1970
}

// add records a Retry whose attempt has timed out.
func (t timeouts) add(job string, e End) {
	if len(t) >= timeoutsMax { // other workers have finished most of them
		clear(t)
	}
	t[job] = timeout{passFor: max(passForTimeout, 2*e.TimedOut), due: e.At}
}

// prune forgets the old timeouts.
func (t timeouts) prune(now int64) {
	maps.DeleteFunc(t, func(_ string, old timeout) bool { return now-old.due > old.passFor+timeoutKept })
}
