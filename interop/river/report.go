package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"
)

// result is what one trial measured.
type result struct {
	rate     float64 // jobs a second
	p50, p99 time.Duration
	cpu      cpuTimes // for each job
}

func (r result) String() string {
	return fmt.Sprintf("%6.0f/s, p50 %6.1f ms", r.rate, milliseconds(r.p50))
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

func microseconds(d time.Duration) float64 { return d.Seconds() * 1e6 }

// pair has a result for each side.
type pair [len(sides)]result

// row has the pairs of one scenario.
type row struct {
	scenario scenario
	pairs    []pair
}

// writeTable prints the latency of the scenarios with a fixed rate, and the rate of the others.
func writeTable(w io.Writer, rows []row) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "scenario\tmedian of\tRiver\tLatchkey\tLatchkey/River\t[range]")
	for _, r := range rows {
		if r.scenario.perSecond == 0 {
			r.write(t, "jobs/s", func(r result) float64 { return r.rate })
			r.writeCPU(t)
			continue
		}
		r.write(t, "p50 ms", func(r result) float64 { return milliseconds(r.p50) })
		r.write(t, "p99 ms", func(r result) float64 { return milliseconds(r.p99) })
	}
	return t.Flush()
}

// writeCPU prints the CPU time of a job, in all and by the kind of process.
func (r row) writeCPU(w io.Writer) {
	r.write(w, "CPU us/job", func(r result) float64 { return microseconds(r.cpu.clients + r.cpu.servers) })
	r.write(w, "  clients", func(r result) float64 { return microseconds(r.cpu.clients) })
	r.write(w, "  servers", func(r result) float64 { return microseconds(r.cpu.servers) })
}

func (r row) write(w io.Writer, unit string, figure func(result) float64) {
	var theirs, ours, ratios []float64
	for _, p := range r.pairs {
		theirs = append(theirs, figure(p[riverSide]))
		ours = append(ours, figure(p[latchkeySide]))
		ratios = append(ratios, figure(p[latchkeySide])/figure(p[riverSide]))
	}
	fmt.Fprintf(w, "%s\t%s\t%.1f\t%.1f\t%.2f\t[%.2f-%.2f]\n", r.scenario.name, unit,
		median(theirs), median(ours), median(ratios), slices.Min(ratios), slices.Max(ratios))
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}
