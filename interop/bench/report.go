package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// Memory is what the members of one cluster held at the end of a pair, or while they were fresh and idle.
type Memory struct {
	Kind     harness.Kind `json:"kind"`
	Pair     int          `json:"pair"`
	RSS      []int64      `json:"rss"`      // a member each, bytes
	FileRSS  []int64      `json:"file_rss"` // of that, pages of files
	PeakRSS  []int64      `json:"peak_rss"` // a member each, bytes
	Settled  []int64      `json:"settled"`  // the same as RSS, settleTime later
	AfterOps int64        `json:"after_ops"`
}

// Report is everything that was measured.
type Report struct {
	Machine   Machine           `json:"machine"`
	Versions  map[string]string `json:"versions"`
	Command   string            `json:"command"`
	Runs      []*Run            `json:"runs"`
	Memory    []Memory          `json:"memory"`
	Failovers []Failover        `json:"failovers"`
	Scales    []*Scale          `json:"scales"`
	Large     []*Large          `json:"large"`
	Clients   []*ClientRun      `json:"clients"`
	Pairs     int               `json:"pairs"`
	Window    time.Duration     `json:"window_ns"`

	IdleMemory []Memory `json:"idle_memory"` // of the scenario idle; without Settled
	Floors     []floor  `json:"floors"`      // of the scenario floor, one for each pair
}

// side collects one kind's runs of one scenario, by pair.
type side map[int]*Run

func (r *Report) sideOf(scenario string, kind harness.Kind) side {
	out := make(side)
	for _, run := range r.Runs {
		if run.Scenario == scenario && run.Kind == kind {
			out[run.Pair] = run
		}
	}
	return out
}

func (s side) values(f func(*Run) float64) []float64 {
	var out []float64
	for _, run := range s {
		out = append(out, f(run))
	}
	return out
}

func (s side) byPair(f func(*Run) float64) byPair {
	out := make(byPair)
	for pair, run := range s {
		out[pair] = f(run)
	}
	return out
}

// ratios pairs each run with the other side's run of the same pair.
func ratios(num, den side, f func(*Run) float64) []float64 {
	return num.byPair(f).over(den.byPair(f))
}

func (s side) latency() *histogram {
	all := &histogram{}
	for _, run := range s {
		all.merge(run.latency)
	}
	return all
}

func microsPerOp(r *Run) float64 { return float64(r.CPUPerOp()) / float64(time.Microsecond) }
func cpuPercent(r *Run) float64 {
	return 100 * r.ServerCPU.Seconds() / r.Window.Seconds()
}

// write prints the table.
func (r *Report) write(w io.Writer) error {
	fmt.Fprintf(w, "%s\n%s\n", r.Machine.Date, r.Machine)
	for _, name := range slices.Sorted(maps.Keys(r.Versions)) {
		fmt.Fprintf(w, "%s: %s\n", name, r.Versions[name])
	}
	if err := errors.Join(r.writeRates(w), r.writeIdle(w), r.writeDistances(w), r.writeScales(w), r.writeGrowth(w), r.writeClients(w), r.writeFailovers(w)); err != nil {
		return err
	}
	r.writeLarge(w)
	r.writeNoise(w)
	return nil
}

func (r *Report) writeRates(w io.Writer) error {
	if len(r.Runs) == 0 {
		return nil
	}
	fmt.Fprintf(w, "%d pairs, windows of %v, %d-byte values; ratios are latchkey/etcd, the median of the pairs [95 %% interval]\n\n",
		r.Pairs, r.Window, valueBytes)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, strings.Join([]string{"scenario", "etcd/s", "latchkey/s", "ratio", "[95 %]",
		"etcd p50", "p99", "latchkey p50", "p99", "etcd CPU us/op", "latchkey", "ratio", ""}, "\t"))
	for _, s := range allScenarios() {
		r.writeRow(t, s)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if err := r.writeCosts(w); err != nil {
		return err
	}
	for _, run := range r.Runs {
		if run.Note != "" {
			fmt.Fprintf(w, "%s on %s, pair %d: %s\n", run.Scenario, run.Kind, run.Pair+1, run.Note)
		}
	}
	r.writeMemory(w)
	return nil
}

func (r *Report) writeRow(w io.Writer, s scenario) {
	etcd, latchkey := r.sideOf(s.name, harness.Etcd), r.sideOf(s.name, harness.Latchkey)
	if len(etcd)+len(latchkey) == 0 {
		return
	}
	if s.name == idleName {
		fmt.Fprintf(w, "%s\t%s\t%s\t\t\t\t\t\t\t\t\t\t\n", s.name,
			idleText(etcd), idleText(latchkey))
		return
	}
	cells := []string{s.name, countText(etcd), countText(latchkey)}
	cells = append(cells, ratioCells(ratios(latchkey, etcd, (*Run).Rate), "%.2f"))
	cells = append(cells, latencyText(etcd)...)
	cells = append(cells, latencyText(latchkey)...)
	cells = append(cells, cpuText(etcd), cpuText(latchkey))
	if c := ratios(latchkey, etcd, microsPerOp); len(c) > 0 {
		cells = append(cells, fmt.Sprintf("%.3fx", median(c)))
	} else {
		cells = append(cells, "")
	}
	fmt.Fprintln(w, strings.Join(append(cells, ""), "\t"))
}

func idleText(s side) string {
	if len(s) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%% CPU", median(s.values(cpuPercent)))
}

func countText(s side) string {
	if len(s) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f", median(s.values((*Run).Rate)))
}

func cpuText(s side) string {
	if len(s) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f", median(s.values(microsPerOp)))
}

func latencyText(s side) []string {
	if len(s) == 0 {
		return []string{"-", "-"}
	}
	h := s.latency()
	return []string{durationText(h.quantile(0.5)), durationText(h.quantile(0.99))}
}

// durationText keeps three digits and one of two units.
func durationText(d time.Duration) string {
	if d < 10*time.Millisecond {
		return fmt.Sprintf("%.2fms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%.0fms", d.Seconds()*1e3)
}

// writeNoise says what might make the figures worthless.
func (r *Report) writeNoise(w io.Writer) {
	var steal float64
	var errs int64
	for _, run := range r.Runs {
		steal = max(steal, run.Steal)
		errs += run.Errors
	}
	for _, run := range r.Clients {
		steal = max(steal, run.Steal)
	}
	fmt.Fprintf(w, "most steal in a window %.1f %%; failed operations %d; made by: %s\n", 100*steal, errs, r.Command)
}
