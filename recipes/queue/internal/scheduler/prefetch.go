package scheduler

import "math"

const (
	// A worker claims ahead what it starts in prefetchFor, or in prefetchLongFor if Config.Prefetch is set. Both are in ms,
	// and well below claimTimeout.
	prefetchFor, prefetchLongFor = 20, 200
	recentFor                    = 250 // ms in which the weight of an ended run decays to 1/e
	prefetchMax                  = 256 // jobs, running ones included, unless there are more slots
)

// budget is how many more jobs a worker wants to claim.
type budget struct {
	total   int
	ahead   int  // of those, how many may wait behind a running job of their group
	suspect bool // one may be a suspect
	slots   int  // free slots that no claim waits for
	starts  int  // of those, how many the rates can fill without a request
}

// spend subtracts claimed jobs.
func (b *budget) spend(jobs int) {
	b.total -= jobs
	b.slots -= jobs
	b.starts -= jobs
}

// prefetcher decides how much a worker claims beyond its free slots, from how long its jobs take.
type prefetcher struct {
	limit   int     // Config.Prefetch
	average float64 // ms that a run takes; 0 before the first
	ended   int     // runs since the last step
	recent  float64 // runs that have ended lately
	at      int64   // the last step; see clock.elapsed
}

// Observe takes the duration of a run, in ms.
func (x *Scheduler) Observe(took float64) {
	p := &x.prefetcher
	if took = max(took, 0.001); p.average == 0 {
		p.average = took
	}
	p.average += (took - p.average) / 8
	p.ended++
}

func (p *prefetcher) advance(elapsed int64) {
	if elapsed > p.at {
		p.recent *= math.Exp(float64(p.at-elapsed) / recentFor)
	}
	p.recent, p.ended, p.at = p.recent+float64(p.ended), 0, elapsed
}

// horizon returns for how many ms of work the worker claims ahead.
func (p *prefetcher) horizon() float64 {
	if p.limit > 0 {
		return prefetchLongFor
	}
	return prefetchFor
}

// slowDown stops prefetching until short jobs have ended again. Claims have timed out, so the average is too low.
func (p *prefetcher) slowDown(s Slots) {
	p.average = max(p.average, 2*p.horizon()*float64(max(1, s.Free+s.Running)))
}

// ahead returns how many jobs to claim beyond the free slots. The average predicts little unless jobs are ending now.
func (p *prefetcher) ahead(s Slots, itemSize int64) int {
	if p.average == 0 {
		return 0
	}
	slots := max(1, s.Free+s.Running)
	most := min(int64(max(slots, prefetchMax-slots, p.limit)), readAheadBytes/max(1, itemSize))
	return int(min(float64(slots)*p.horizon()/p.average, p.recent, float64(most)))
}

// budget returns how much more to claim, if free jobs can start now and ahead more are to wait.
func (p *prefetcher) budget(free, ahead int, u usage) budget {
	b := budget{total: free + ahead - u.unstarted, suspect: !u.suspect}
	if p.limit > 0 {
		b.total = min(b.total, p.limit-u.claimed)
	}
	b.ahead = max(0, min(b.total, ahead-u.unstarted))
	return b
}
