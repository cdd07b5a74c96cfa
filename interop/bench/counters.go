package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// Counters are what the members of a cluster tell of their work, summed. Both
// kinds have the same names for them.
type Counters struct {
	Syncs       float64 `json:"syncs"`       // of the log
	MostSyncs   float64 `json:"most_syncs"`  // of one member, the leader as a rule: its batches
	Allocations float64 `json:"allocations"` // objects
	Bytes       float64 `json:"bytes"`       // allocated
}

// countedPair is the one pair in which the members are asked: to answer takes them
// megabytes, which would count as their memory a moment later.
const countedPair = 0

// readCounters asks each member, in that pair.
func (e *env) readCounters(ctx context.Context) ([]Counters, error) {
	if e.pair != countedPair {
		return nil, nil
	}
	each := make([]Counters, len(e.cluster.Members))
	for i, m := range e.cluster.Members {
		if err := get(ctx, m.ClientURL+"/metrics", each[i].parse); err != nil {
			return nil, err
		}
	}
	return each, nil
}

func (c *Counters) parse(text io.Reader) error {
	return metrics{
		"etcd_disk_wal_fsync_duration_seconds_count": &c.Syncs,
		"go_memstats_mallocs_total":                  &c.Allocations,
		"go_memstats_alloc_bytes_total":              &c.Bytes,
	}.parse(text)
}

// metrics says where the values of some go, by their names.
type metrics map[string]*float64

func (m metrics) parse(text io.Reader) (err error) {
	wanted := maps.Clone(m)
	for lines := bufio.NewScanner(text); lines.Scan() && err == nil; {
		if name, value, _ := strings.Cut(lines.Text(), " "); wanted[name] != nil {
			*wanted[name], err = strconv.ParseFloat(value, 64)
			delete(wanted, name)
		}
	}
	if err == nil && len(wanted) > 0 {
		err = fmt.Errorf("metrics are missing: %v", slices.Sorted(maps.Keys(wanted)))
	}
	return err
}

// counted returns what was done between two readings.
func counted(before, after []Counters) (sum Counters) {
	for i, a := range after {
		sum.Syncs += a.Syncs - before[i].Syncs
		sum.MostSyncs = max(sum.MostSyncs, a.Syncs-before[i].Syncs)
		sum.Allocations += a.Allocations - before[i].Allocations
		sum.Bytes += a.Bytes - before[i].Bytes
	}
	return sum
}

// get hands the body at url to read.
func get(ctx context.Context, url string, read func(io.Reader) error) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept-Encoding", "identity") // a compressor is a megabyte of the member's
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", url, resp.Status)
	}
	return read(resp.Body)
}

// writeCosts prints what an operation costs each side.
func (r *Report) writeCosts(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\nan operation of\ton\tmembers' CPU us\tclient's\tcores used by members\tby the client\tmembers' allocations\tbytes\toperations a batch\tsyncs a batch\t")
	for _, s := range allScenarios() {
		for _, kind := range []harness.Kind{harness.Etcd, harness.Latchkey} {
			if run := r.sideOf(s.name, kind)[countedPair]; run != nil && run.Ops > 0 {
				fmt.Fprintf(t, "%s\t%s\t%s\t\n", s.name, kind, run.costs())
			}
		}
	}
	return t.Flush()
}

// costs returns the cells of a run.
func (r *Run) costs() string {
	ops, c := float64(r.Ops), r.Counters
	var members []string
	for _, cpu := range r.MemberCPU {
		members = append(members, fmt.Sprintf("%.1f", cpu.Seconds()*1e6/ops))
	}
	batches := "-\t-"
	if c.MostSyncs > r.Window.Seconds() { // more than a cluster writes by itself
		batches = fmt.Sprintf("%.1f\t%.1f", ops/c.MostSyncs, c.Syncs/c.MostSyncs)
	}
	return fmt.Sprintf("%s\t%.1f\t%.2f\t%.2f\t%.1f\t%.0f\t%s",
		strings.Join(members, " + "), r.ClientCPU.Seconds()*1e6/ops,
		r.ServerCPU.Seconds()/r.Window.Seconds(), r.ClientCPU.Seconds()/r.Window.Seconds(),
		c.Allocations/ops, c.Bytes/ops, batches)
}
