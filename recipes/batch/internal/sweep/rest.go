package sweep

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

// This file has the pause between two sweeps. A sweep reads all pending jobs, so the pause grows with their number. But a
// sweep that finds half of them ended is worth its reads. So a long pause reads a sample of the pending jobs at the pace
// of a small batch, and ends when half of the sample have ended.

// sampleJobs is about the size of a sample.
const sampleJobs = 16

// sample is some of the jobs that the last sweep has left pending, evenly spread over their keys.
type sample struct {
	jobs   []store.Job
	stride int // of the jobs that are offered
	passed int // jobs since the last one that was taken
	ended  int // at the last read
}

// offer takes a part of the jobs that have no result. If that makes the sample too large, it keeps every other job.
func (s *sample) offer(jobs []store.Job) {
	s.stride = max(1, s.stride)
	for _, j := range jobs {
		if j.Result != nil {
			continue
		}
		s.passed++
		if s.passed < s.stride {
			continue
		}
		s.passed = 0
		s.jobs = append(s.jobs, j)
		if len(s.jobs) == 2*sampleJobs {
			s.thin()
		}
	}
}

func (s *sample) thin() {
	for i := range sampleJobs {
		s.jobs[i] = s.jobs[2*i+1]
	}
	s.jobs = s.jobs[:sampleJobs]
	s.stride *= 2
}

// rest returns when the next sweep is due. sleep returns false if the pause is to end at once.
func (s *Sweeper) rest(ctx context.Context, ref store.Ref, p *progress, sleep func(time.Duration) bool) {
	now := time.Now()
	due := now.Add(p.pause(now))
	for len(p.sample.jobs) > 0 && now.Add(p.tick(now)).Before(due) {
		if !sleep(p.tick(now)) || s.halfHaveEnded(ctx, ref, p) {
			return
		}
		now = time.Now()
	}
	sleep(due.Sub(now))
}

// halfHaveEnded reads the sample. It leaves errors to the next sweep, which reads the same keys.
func (s *Sweeper) halfHaveEnded(ctx context.Context, ref store.Ref, p *progress) bool {
	ended, err := s.conf.Store.CountEnded(ctx, ref, p.sample.jobs)
	if err != nil {
		return false
	}
	if ended != p.sample.ended {
		p.sample.ended = ended
		p.changed = time.Now()
	}
	return 2*ended >= len(p.sample.jobs)
}
