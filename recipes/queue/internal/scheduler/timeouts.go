package scheduler

const (
	// passForTimeout is the least time in ms for which a job that has timed out is left to the other workers.
	passForTimeout = 30_000
	timeoutsMax    = 4096
)

// timeouts has the jobs that have timed out in this worker, and for how many ms each is left to workers that have not
// tried it. The worker may be at fault, so the wait lets a busy one finish a job. It ends, since the others may take none.
type timeouts map[string]int64

// add records an attempt that has timed out after so many ms.
func (t timeouts) add(job string, took int64) {
	if len(t) >= timeoutsMax { // other workers have finished most of them
		clear(t)
	}
	t[job] = max(passForTimeout, 2*took)
}
