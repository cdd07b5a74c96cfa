package sampler

import (
	"maps"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch"
)

const (
	// sweepGrace is how long batches may go without a sweep, as they do during a deploy.
	sweepGrace = time.Minute
	// sealGrace is how long an unsealed batch may go without a new job.
	sealGrace = 5 * time.Minute
)

// batchHistory holds the progress of each batch set. The zero value is ready to use.
type batchHistory struct {
	mu   sync.Mutex
	sets map[string]setProgress
}

// setProgress is what the samples of a set have shown, up to one of them. It is not modified afterwards.
type setProgress struct {
	sampled time.Time
	swept   bool
	// sweepsStopped is the time of the first sample without sweeps. It is zero if no earlier sample had them.
	sweepsStopped time.Time
	filling       map[string]fillProgress // the batches that wait for their seal, by ID
	open          map[string]opening      // by ID
	complete      bool                    // open has all open batches
}

// opening is since when a batch has been open.
type opening struct {
	started time.Time // tells the batch from an earlier one with its ID
	since   time.Time // started, or the time of the first sample after a retry
}

// fillProgress is how far a producer has come.
type fillProgress struct {
	started time.Time // tells the batch from an earlier one with its ID
	jobs    int
	gained  time.Time // of the last sample that had more jobs; at first, started
}

// add records a sample of a set.
func (h *batchHistory) add(name string, stats batch.Stats, open []batch.Status) setProgress {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sets == nil {
		h.sets = make(map[string]setProgress)
	}
	h.sets[name] = h.sets[name].next(stats, open)
	return h.sets[name]
}

// prune forgets the sets that are no longer sampled.
func (h *batchHistory) prune() {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.sets, func(_ string, p setProgress) bool { return time.Since(p.sampled) > historySpan })
}

// next returns the progress after another sample.
func (p setProgress) next(stats batch.Stats, open []batch.Status) setProgress {
	next := setProgress{
		sampled:       time.Now(),
		swept:         stats.Sweeper != "" && stats.SweepError == "",
		sweepsStopped: p.sweepsStopped,
		filling:       make(map[string]fillProgress),
		open:          make(map[string]opening),
		complete:      stats.Open <= openBatchesMax,
	}
	if p.swept && !next.swept {
		next.sweepsStopped = next.sampled
	}
	for _, b := range open {
		next.open[b.ID] = p.openingOf(b, next.sampled)
		if !b.Sealed && !b.Canceled && !b.Abandoned {
			next.filling[b.ID] = p.filling[b.ID].next(b, next.sampled)
		}
	}
	return next
}

// openingOf returns the opening of a batch in the sample after p. A batch keeps its start when it is retried. So one that
// is older than p, but was not open in p, has been opened again.
func (p setProgress) openingOf(b batch.Status, now time.Time) opening {
	known := p.open[b.ID]
	switch {
	case known.started.Equal(b.Started):
		return known
	case p.complete && b.Started.Before(p.sampled):
		return opening{started: b.Started, since: now}
	default:
		return opening{started: b.Started, since: b.Started}
	}
}

func (f fillProgress) next(b batch.Status, now time.Time) fillProgress {
	jobs := b.Pending + b.Succeeded + b.Failed
	switch {
	case !f.started.Equal(b.Started):
		return fillProgress{started: b.Started, jobs: jobs, gained: b.Started}
	case jobs > f.jobs:
		return fillProgress{started: b.Started, jobs: jobs, gained: now}
	default:
		return f
	}
}

// unsweptSince returns [BatchSet.UnsweptSince].
func (p setProgress) unsweptSince() time.Time {
	var since time.Time
	for _, o := range p.open {
		if since.IsZero() || o.since.Before(since) {
			since = o.since
		}
	}
	if p.swept || since.IsZero() {
		return time.Time{}
	}
	if p.sweepsStopped.After(since) {
		since = p.sweepsStopped
	}
	if p.sampled.Sub(since) < sweepGrace {
		return time.Time{}
	}
	return since
}

// unsealed returns [BatchSet.Unsealed].
func (p setProgress) unsealed(open []batch.Status) (idle []batch.Status) {
	for _, b := range open {
		if f, ok := p.filling[b.ID]; ok && p.sampled.Sub(f.gained) >= sealGrace {
			idle = append(idle, b)
		}
	}
	return idle
}
