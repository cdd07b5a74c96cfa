package metrics

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-go/latchkey/client/hooks"
)

// backlogs sets the gauges of SQL outboxes. A gauge has the maximum over the live series of its name. A sum would count
// rows twice if two clients measure the same table.
type backlogs struct {
	waiting, refused, oldestAge *prometheus.GaugeVec

	mu sync.Mutex // protects live, and orders the updates of the gauges
	// live has the last measurements, by the label "name" and the series.
	live map[string]map[uint64]hooks.Backlog
}

// record applies a measurement to the gauges with the label name. It removes them when their last series ends.
func (b *backlogs) record(name string, measured hooks.Backlog) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.live[name] == nil {
		b.live[name] = make(map[uint64]hooks.Backlog)
	}
	series := b.live[name]
	if measured.Ended {
		delete(series, measured.Series)
	} else {
		series[measured.Series] = measured
	}
	if len(series) == 0 {
		delete(b.live, name)
		b.waiting.DeleteLabelValues(name)
		b.refused.DeleteLabelValues(name)
		b.oldestAge.DeleteLabelValues(name)
		return
	}
	var highest hooks.Backlog
	for _, last := range series {
		highest.Waiting = max(highest.Waiting, last.Waiting)
		highest.Refused = max(highest.Refused, last.Refused)
		highest.OldestAge = max(highest.OldestAge, last.OldestAge)
	}
	b.waiting.WithLabelValues(name).Set(float64(highest.Waiting))
	b.refused.WithLabelValues(name).Set(float64(highest.Refused))
	b.oldestAge.WithLabelValues(name).Set(highest.OldestAge.Seconds())
}
