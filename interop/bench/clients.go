package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	clientsGroup = "clients"

	languageNode    = "node"
	languagePython  = "python"
	languageAsyncio = "asyncio"
)

var clientLanguages = []string{languageNode, languagePython, languageAsyncio}

// clientOperation is what a caller repeats. The scripts know these names.
type clientOperation string

const (
	enqueueOperation clientOperation = "enqueue"
	bulkOperation    clientOperation = "bulk" // one call with bulkJobs jobs, which no worker takes
	lockOperation    clientOperation = "lock"
)

// bulkJobs is the size of a bulk call. The scripts have the same number.
const bulkJobs = 1000

// weight returns as how many the report counts one operation.
func (op clientOperation) weight() int {
	if op == bulkOperation {
		return bulkJobs
	}
	return 1
}

// clientScenario is a load that programs in Python or Node make.
type clientScenario struct {
	name      string
	operation clientOperation
	count     int           // measured operations, of all callers together
	processes int           // that call
	callers   int           // in each process
	pause     time.Duration // of a caller after each operation
}

var clientScenarios = []clientScenario{
	{name: "callers16", operation: enqueueOperation, count: 8000, processes: 1, callers: 16},
	{name: "processes16", operation: enqueueOperation, count: 8000, processes: 16, callers: 1},
	{name: "lockalone", operation: lockOperation, count: 1000, processes: 1, callers: 1},
	{name: "jobdelay", operation: enqueueOperation, count: 200, processes: 1, callers: 1, pause: 10 * time.Millisecond},
	{name: "bulk1000", operation: bulkOperation, count: 20, processes: 1, callers: 1},
}

func findClientScenarios(name string) []clientScenario {
	return slices.DeleteFunc(slices.Clone(clientScenarios), func(s clientScenario) bool {
		return name != clientsGroup && name != s.name
	})
}

// sized applies -scale and -clients. A caller that is alone stays alone, and each caller has an operation to make.
func (s clientScenario) sized(scale float64, clients int) clientScenario {
	scaled := func(n int) int { return max(1, int(math.Round(float64(n)*scale))) }
	concurrent := func(n int) int {
		switch {
		case n == 1:
			return 1
		case clients > 0:
			return clients
		}
		return scaled(n)
	}
	s.processes = concurrent(s.processes)
	s.callers = concurrent(s.callers)
	s.count = max(scaled(s.count), s.processes*s.callers)
	return s
}

// warmUp returns the number of operations before the measured ones.
func (s clientScenario) warmUp() int { return max(s.count/10, s.processes*s.callers) }

// clientOptions is the part of the command line that only the scenarios of clients use.
type clientOptions struct {
	scenarios []clientScenario
	languages []string
	sides     []string
	release   string // the last release's program; empty to build it
}

func (c *clientOptions) addFlags(fs *flag.FlagSet) {
	var sides []string
	for _, s := range clientSides {
		sides = append(sides, s.name)
	}
	listFlag(fs, &c.languages, "languages", clientLanguages)
	listFlag(fs, &c.sides, "sides", sides)
	fs.StringVar(&c.release, "release", "", "absolute `path` of the last release's program, for the side release; default: a build from the git history")
}

// listFlag defines a flag that selects some of the known names, and by default all.
func listFlag(fs *flag.FlagSet, selected *[]string, name string, known []string) {
	*selected = known
	all := strings.Join(known, ",")
	fs.Func(name, fmt.Sprintf("`list` of %s for the scenarios of clients (default %s)", name, all), func(list string) error {
		*selected = strings.Split(list, ",")
		for _, item := range *selected {
			if !slices.Contains(known, item) {
				return fmt.Errorf("no %q; there are %s", item, all)
			}
		}
		return nil
	})
}

// clientCase is a scenario in one language, with the sides that are compared in it.
type clientCase struct {
	scenario clientScenario
	language string
	sides    []clientSide
}

// clientCases returns the selected cases that have a side.
func (o *options) clientCases() []clientCase {
	var cases []clientCase
	for _, s := range o.agent.scenarios {
		for _, language := range o.agent.languages {
			c := clientCase{scenario: s.sized(o.scale, o.clients), language: language}
			for _, side := range clientSides {
				if slices.Contains(o.agent.sides, side.name) && side.supports(s.operation, language) {
					c.sides = append(c.sides, side)
				}
			}
			if len(c.sides) > 0 {
				cases = append(cases, c)
			}
		}
	}
	return cases
}

func (o *options) checkClients() error {
	switch {
	case len(o.agent.scenarios) == 0:
		return nil
	case o.delays != harness.Delays{} || o.rate > 0 || o.profiles != "":
		return errors.New("the scenarios of clients do not support -cloud, -rate and -profile")
	case len(o.clientCases()) == 0:
		return fmt.Errorf("-sides %s: none can run the selected scenarios in %s",
			strings.Join(o.agent.sides, ","), strings.Join(o.agent.languages, " or "))
	}
	return nil
}

func measureClients(ctx context.Context, o *options, r *Report) (err error) {
	cases := o.clientCases()
	if len(cases) == 0 {
		return nil
	}
	programs, err := prepareClientPrograms(ctx, o, cases, r.Versions)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, programs.remove()) }()
	for pair := range o.pairs {
		for i, c := range cases {
			for j := range c.sides {
				side := c.sides[(i+j+pair)%len(c.sides)] // the sides take turns to go first
				run, err := measureClientRun(ctx, programs, c, side)
				if err != nil {
					return fmt.Errorf("pair %d: %s in %s on %s: %w", pair+1, c.scenario.name, c.language, side.name, err)
				}
				run.Pair = pair
				r.Clients = append(r.Clients, run)
				progress("pair %d/%d  %-12s %-8s %-9s %6.0f/s  p50 %s  CPU %.0f us/op  load %s", pair+1, o.pairs,
					run.Scenario, run.Language, run.Side, run.rate(), durationText(run.P50), run.totalCPU(), loadAverage())
			}
		}
	}
	return nil
}
