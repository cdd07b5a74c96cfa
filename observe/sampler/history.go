package sampler

import (
	"slices"
	"sync"
	"time"
)

// historySpan is how far back a history reaches.
const historySpan = 15 * time.Minute

// Point is the value of a figure at one time.
type Point struct {
	At    time.Time
	Value int64
}

// History is the samples of a figure in the last 15 minutes, oldest first.
type History []Point

// Growth returns how much the figure has changed per second over the last period. It is
// zero until the history covers a quarter of that period.
func (h History) Growth(period time.Duration) float64 {
	if len(h) == 0 {
		return 0
	}
	last := h[len(h)-1]
	first := h[slices.IndexFunc(h, func(p Point) bool { return last.At.Sub(p.At) <= max(period, 0) })]
	covered := last.At.Sub(first.At)
	if covered == 0 || covered < period/4 {
		return 0
	}
	return float64(last.Value-first.Value) / covered.Seconds()
}

// history holds a History for each figure, a Loss for each count of dropped work, and the progress of batches.
type history struct {
	losses  losses
	batches batchHistory

	mu     sync.Mutex
	series map[string]History
}

// add records a sample. Later calls only append, so the result can be shared.
func (h *history) add(figure string, value int64) History {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.series == nil {
		h.series = make(map[string]History)
	}
	now := time.Now()
	points := append(h.series[figure], Point{now, value})
	for now.Sub(points[0].At) > historySpan {
		points = points[1:]
	}
	h.series[figure] = points
	return slices.Clip(points)
}

// prune forgets the figures that are no longer sampled.
func (h *history) prune() {
	h.losses.prune()
	h.batches.prune()
	h.mu.Lock()
	defer h.mu.Unlock()
	for figure, points := range h.series {
		if time.Since(points[len(points)-1].At) > historySpan {
			delete(h.series, figure)
		}
	}
}
