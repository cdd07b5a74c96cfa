package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// floorName selects the scenarios that have a floor, and has each pair measure the floor beside them.
const floorName = "floor"

// floorScenarios returns the scenarios whose operations are a known number of commits, one after the other.
func floorScenarios() []scenario {
	return slices.DeleteFunc(allScenarios(), func(s scenario) bool { return s.commits == 0 })
}

// writeDistances prints how far each side's median latency is from that of as many bare replicated writes as the
// operation has commits.
func (r *Report) writeDistances(w io.Writer) error {
	if len(r.Floors) == 0 {
		return nil
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\np50 of\tcommits\tfloor ms\tetcd ms\tlatchkey ms\tlatchkey/etcd\t[95 %]\tetcd/floor\t[95 %]\tlatchkey/floor\t[95 %]\t")
	for _, s := range floorScenarios() {
		least := make(byPair)
		for pair, f := range r.Floors {
			least[pair] = float64(s.commits) * f.P50.Seconds() * 1e3
		}
		etcd := r.sideOf(s.name, harness.Etcd).byPair(medianMillis)
		latchkey := r.sideOf(s.name, harness.Latchkey).byPair(medianMillis)
		fmt.Fprintf(t, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t\n", s.name, s.commits,
			least.text("%.2f"), etcd.text("%.2f"), latchkey.text("%.2f"),
			ratioCells(latchkey.over(etcd), "%.2f"), ratioCells(etcd.over(least), "%.2f"), ratioCells(latchkey.over(least), "%.2f"))
	}
	return t.Flush()
}

func medianMillis(r *Run) float64 { return r.P50.Seconds() * 1e3 }
