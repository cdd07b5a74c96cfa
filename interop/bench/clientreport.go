package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// ClientRun is what one side measured in a scenario of clients.
type ClientRun struct {
	Scenario string                 `json:"scenario"`
	Language string                 `json:"language"`
	Side     string                 `json:"side"`
	Pair     int                    `json:"pair"`
	Callers  int                    `json:"callers"`
	Ops      int                    `json:"ops"`
	Elapsed  time.Duration          `json:"elapsed_ns"`
	P50      time.Duration          `json:"p50_ns"`
	CPU      map[role]time.Duration `json:"cpu_ns"` // only of the roles that the run had
	Steal    float64                `json:"steal"`
}

func (r *ClientRun) rate() float64 { return float64(r.Ops) / r.Elapsed.Seconds() }

func (r *ClientRun) p50Millis() float64 { return r.P50.Seconds() * 1e3 }

// cpuOf returns a role's microseconds for each operation.
func (r *ClientRun) cpuOf(as role) float64 { return r.CPU[as].Seconds() * 1e6 / float64(r.Ops) }

func (r *ClientRun) totalCPU() float64 {
	var total float64
	for _, as := range roles {
		total += r.cpuOf(as)
	}
	return total
}

// clientRuns are the runs of one side in one case.
type clientRuns []*ClientRun

func (r *Report) clientRunsOf(scenario, language, side string) clientRuns {
	return slices.DeleteFunc(slices.Clone(r.Clients), func(run *ClientRun) bool {
		return run.Scenario != scenario || run.Language != language || run.Side != side
	})
}

func (runs clientRuns) byPair(figure func(*ClientRun) float64) byPair {
	out := make(byPair)
	for _, run := range runs {
		out[run.Pair] = figure(run)
	}
	return out
}

func (r *Report) writeClients(w io.Writer) error {
	if len(r.Clients) == 0 {
		return nil
	}
	fmt.Fprintf(w, "\nclients: one member or Redis, %d handlers, medians of %d pairs; ratios are %s/side [95 %% interval]\n\n",
		clientHandlers, r.Pairs, checkoutSide)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "scenario\tlanguage\tside\tcallers\tops\tops/s\tratio\t\tp50 ms\tratio\t\tCPU us/op\tproducer\tworker\tagent\tserver\t")
	for _, s := range clientScenarios {
		for _, language := range clientLanguages {
			for _, side := range clientSides {
				r.writeClientRow(t, language, r.comparedRuns(s, language, side))
			}
		}
	}
	return t.Flush()
}

// comparedRuns returns a side's runs for the rows of a language. Every language's bulk calls are compared with a peer's in Python.
func (r *Report) comparedRuns(s clientScenario, language string, side clientSide) clientRuns {
	if s.operation == bulkOperation && side.peer && len(r.clientRunsOf(s.name, language, checkoutSide)) > 0 {
		language = languagePython
	}
	return r.clientRunsOf(s.name, language, side.name)
}

func (r *Report) writeClientRow(w io.Writer, language string, runs clientRuns) {
	if len(runs) == 0 {
		return
	}
	first := runs[0]
	var checkout clientRuns // stays empty in its own row, which has no ratios
	if first.Side != checkoutSide {
		checkout = r.clientRunsOf(first.Scenario, language, checkoutSide)
	}
	compared := func(figure func(*ClientRun) float64, format string) string {
		values := runs.byPair(figure)
		return values.text(format) + "\t" + ratioCells(checkout.byPair(figure).over(values), "%.2f")
	}
	cells := []string{
		first.Scenario, first.Language, first.Side, strconv.Itoa(first.Callers), strconv.Itoa(first.Ops),
		compared((*ClientRun).rate, "%.0f"),
		compared((*ClientRun).p50Millis, "%.2f"),
		runs.byPair((*ClientRun).totalCPU).text("%.0f"),
	}
	for _, as := range roles {
		cell := "-"
		if _, ok := first.CPU[as]; ok {
			cell = runs.byPair(func(run *ClientRun) float64 { return run.cpuOf(as) }).text("%.0f")
		}
		cells = append(cells, cell)
	}
	fmt.Fprintln(w, strings.Join(cells, "\t")+"\t")
}
