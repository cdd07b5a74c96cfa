package console

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/observe/sampler"
)

// The size of a chart's SVG view box. The style sheet stretches it to fit.
const chartWidth, chartHeight = 600, 100

// chart is a history as SVG paths.
type chart struct {
	Title      string
	Line, Area string // empty with fewer than two samples
	Top, Last  int64  // the upper end of the scale, and the latest sample
	Span       time.Duration
}

func spark(h sampler.History) chart { return newChart("", h) }

func newChart(title string, h sampler.History) chart {
	out := chart{Title: title}
	if len(h) < 2 {
		return out
	}
	var highest int64
	for _, p := range h {
		highest = max(highest, p.Value)
	}
	last := h[len(h)-1]
	out.Top, out.Last, out.Span = roundUp(highest), last.Value, max(last.At.Sub(h[0].At), time.Second)
	var line strings.Builder
	for i, p := range h {
		command := 'L'
		if i == 0 {
			command = 'M'
		}
		x := chartWidth * p.At.Sub(h[0].At).Seconds() / out.Span.Seconds()
		fmt.Fprintf(&line, "%c%.0f %.1f", command, x, chartHeight*(1-float64(p.Value)/float64(out.Top)))
	}
	out.Line = line.String()
	out.Area = fmt.Sprintf("%sV%dH0Z", out.Line, chartHeight)
	return out
}

// roundUp returns a round number above n, at least 10.
func roundUp(n int64) int64 {
	if n < 10 {
		return 10
	}
	step := int64(math.Pow10(int(math.Log10(float64(n)))))
	return (n/step + 1) * step
}
