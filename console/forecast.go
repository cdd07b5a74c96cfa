package console

import (
	"time"

	"github.com/latchkey-go/latchkey/observe/sampler"
)

// The thresholds of the forecast; the package comment lists them.
const (
	// forecastSamplesMin is how long the store is watched before there is a forecast.
	forecastSamplesMin = 30 * time.Second
	// forecastMax is the furthest forecast that is shown, and forecastWarning the furthest that is a warning.
	forecastMax     = 365 * 24 * time.Hour
	forecastWarning = 24 * time.Hour
	// forecastReach is how many times the watched period a warning looks ahead, so that a short burst raises none.
	forecastReach = 96
)

// forecast says when the store will be full. It is the zero value if the store does not grow, or that is unknown.
type forecast struct {
	PerMinute int64 // bytes
	FullIn    time.Duration
	watched   time.Duration
}

// forecastOf takes the lower of two rates: that of the whole history, which evens out compaction and retention, and that
// of the last minute, which ends the forecast when the growth has ended.
func forecastOf(c sampler.Cluster) forecast {
	h, free := c.UsageHistory, c.Usage.Quota-c.Usage.Used
	if len(h) == 0 || free <= 0 {
		return forecast{}
	}
	watched := h[len(h)-1].At.Sub(h[0].At)
	rate := min(h.Growth(watched), h.Growth(time.Minute))
	if watched < forecastSamplesMin || rate*forecastMax.Seconds() < float64(free) {
		return forecast{}
	}
	fullIn := time.Duration(float64(free) / rate * float64(time.Second))
	return forecast{PerMinute: int64(rate * time.Minute.Seconds()), FullIn: fullIn.Round(time.Second), watched: watched}
}

func (f forecast) urgent() bool {
	return f.PerMinute > 0 && f.FullIn <= min(forecastWarning, forecastReach*f.watched)
}

// Forecast says when the store will be full.
func (p clusterPage) Forecast() forecast { return forecastOf(p.Cluster) }
