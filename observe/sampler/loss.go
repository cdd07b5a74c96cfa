package sampler

import (
	"maps"
	"sync"
	"time"
)

// Loss is the latest rise of a count of dropped jobs or messages. The store keeps only the
// count, so the times are the sampler's. It is zero once the count has stood still for 15 minutes.
type Loss struct {
	Count int64     // dropped since the count last stood still for that long
	At    time.Time // of the sample that saw the last of them
	// Earlier means that they were counted already in the first sample, and may be much older than At.
	Earlier bool
	// AtLeast means that more may have been dropped without being counted.
	AtLeast bool
}

// losses holds a Loss for each count. The zero value is ready to use.
type losses struct {
	mu     sync.Mutex
	counts map[string]lossCount
}

type lossCount struct {
	Loss
	total     int64
	uncounted bool
	sampled   time.Time
}

// add records a sample of a count whose read began at a time. uncounted means that it is only a lower bound.
func (l *losses) add(figure string, began time.Time, total int64, uncounted bool) Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	c, known := l.counts[figure]
	if total < c.total && !began.After(c.sampled) {
		return c.Loss // a later read may have overtaken this one
	}
	if total < c.total { // its queue or consumer was created again
		c = lossCount{}
	}
	rose := total > c.total || uncounted && !c.uncounted
	if now.Sub(c.At) > historySpan || rose && c.Earlier {
		c.Loss = Loss{}
	}
	if rose {
		c.Loss = Loss{Count: c.Count + total - c.total, At: now, Earlier: !known, AtLeast: c.AtLeast || uncounted && !c.uncounted}
	}
	c.total, c.uncounted, c.sampled = total, uncounted, now
	if l.counts == nil {
		l.counts = make(map[string]lossCount)
	}
	l.counts[figure] = c
	return c.Loss
}

// prune forgets the counts that are no longer sampled.
func (l *losses) prune() {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.counts, func(_ string, c lossCount) bool { return time.Since(c.sampled) > historySpan })
}
