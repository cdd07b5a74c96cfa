package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// This file measures the rows of sizeTable at two sizes, and compares them.

const (
	sizesGroup = "sizes"
	sizeFactor = 10
	// sizeRowTimeout ends a row that hangs. The other rows still run.
	sizeRowTimeout = time.Minute
	// sizeQuietTime without a request shows that a process has finished its start.
	sizeQuietTime = 50 * time.Millisecond
)

// sizeCase is one thing that can be large, and the operations that it can slow down.
type sizeCase struct {
	large string
	usual int
	fill  func(s *sizeRun, ctx context.Context) error
	rows  []sizeRow // they run in this order, on one store
}

// sizeCost is what one operation has cost at one size.
type sizeCost struct {
	Time      time.Duration `json:"time_ns"`
	CPU       time.Duration `json:"cpu_ns"` // of the command, console or agent
	MemberCPU time.Duration `json:"member_cpu_ns"`
	Requests  float64       `json:"requests"`
	Sent      float64       `json:"sent"`   // bytes, by the members
	Output    float64       `json:"output"` // bytes, to the user
}

func (c sizeCost) allCPU() time.Duration { return c.CPU + c.MemberCPU }

// Growth is the cost of one operation at the usual size, and at sizeFactor times that.
type Growth struct {
	Operation string   `json:"operation"`
	Size      int      `json:"size"` // the usual one
	Usual     sizeCost `json:"usual"`
	Large     sizeCost `json:"large"`
}

func (g Growth) addedCPU() time.Duration { return g.Large.allCPU() - g.Usual.allCPU() }

// sizeRun is one case at one size.
type sizeRun struct {
	n       int
	cluster *harness.Cluster
	program string
	client  *client.Client
	values  map[string]string // of the rows' placeholders
	server  *sizeServer       // the console or agent of the last row, or nil
}

func sizeScenarios() (scenarios []scaleScenario) {
	for _, c := range sizeTable {
		what := fmt.Sprintf("commands, pages and routes with %d and %d %s", c.usual, sizeFactor*c.usual, c.large)
		scenarios = append(scenarios, scaleScenario{sizesGroup, sizesGroup + "-" + c.large, what, c.compare})
	}
	return scenarios
}

// compare measures the usual size on the scenario's cluster, and the large size on a second one.
func (c sizeCase) compare(ctx context.Context, s *scaleRun) (err error) {
	if s.cluster.Kind != harness.Latchkey {
		return nil
	}
	n := max(s.number(c.usual), sizeMin)
	usual, usualErr := c.measure(ctx, s.cluster, s.config.Binary, n)
	second, err := harness.Start(ctx, s.config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, second.Close()) }()
	large, largeErr := c.measure(ctx, second, s.config.Binary, sizeFactor*n)
	for i := range min(len(usual), len(large)) {
		s.result.Growth = append(s.result.Growth, Growth{Operation: c.rows[i].String(), Size: n, Usual: usual[i], Large: large[i]})
	}
	return errors.Join(usualErr, largeErr)
}

// measure fills a cluster and runs each row once. program is empty for a build of this checkout.
func (c sizeCase) measure(ctx context.Context, cluster *harness.Cluster, program string, n int) (costs []sizeCost, err error) {
	if program == "" {
		if program, err = harness.Build(ctx, harness.ToolLatchkey); err != nil {
			return nil, err
		}
	}
	s := &sizeRun{n: n, cluster: cluster, program: program}
	dir, err := os.MkdirTemp("", "sizes")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	s.values = map[string]string{"n": strconv.Itoa(n), "last": sizeName(n - 1), "lines": strings.Repeat("1\n", n), "file": filepath.Join(dir, "file")}
	if s.client, err = client.New(client.Config{Endpoints: cluster.Endpoints(), Logger: discardedLog}); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.client.Close()) }()
	defer s.stopServer()
	ctx, stop := context.WithCancel(ctx) // ends what the filling leaves running
	defer stop()
	if err := c.fill(s, ctx); err != nil {
		return nil, fmt.Errorf("fill in %d %s: %w", n, c.large, err)
	}
	for _, row := range c.rows {
		cost, rowErr := s.measure(ctx, row)
		if rowErr != nil {
			err = errors.Join(err, fmt.Errorf("%s, with %d %s: %w", row, n, c.large, rowErr))
		}
		costs = append(costs, cost)
	}
	return costs, err
}

// measure gives each row a new process, whose caches are empty.
func (s *sizeRun) measure(ctx context.Context, row sizeRow) (cost sizeCost, _ error) {
	if !strings.Contains(row.line, "{receipt}") { // which needs the agent that has issued it
		s.stopServer()
	}
	if s.server == nil && (row.kind == routeRow || row.kind == orderRow) {
		if err := s.startServer(ctx, "v1/", "agent", "--drain=1s"); err != nil {
			return cost, err
		}
	}
	before, err := s.awaitQuiet(ctx)
	if err != nil {
		return cost, err
	}
	usageBefore, _, err := s.cluster.Usage()
	if err != nil {
		return cost, err
	}
	began := time.Now()
	cost.Output, cost.CPU, err = s.run(ctx, row)
	cost.Time = time.Since(began)
	usageAfter, _, usageErr := s.cluster.Usage()
	after, trafficErr := s.readTraffic(ctx)
	cost.MemberCPU = usageAfter.CPU - usageBefore.CPU
	cost.Requests = after.requests - before.requests
	cost.Sent = after.sent - before.sent
	return cost, errors.Join(err, usageErr, trafficErr)
}

// sizeTraffic is what the members have served so far.
type sizeTraffic struct{ requests, sent float64 }

// awaitQuiet waits until the requests pause, for at most 100 times sizeQuietTime.
func (s *sizeRun) awaitQuiet(ctx context.Context) (sizeTraffic, error) {
	last, err := s.readTraffic(ctx)
	for range 100 {
		if err = cmp.Or(err, wait(ctx, sizeQuietTime)); err != nil {
			break
		}
		previous := last
		last, err = s.readTraffic(ctx)
		if last.requests == previous.requests {
			break
		}
	}
	return last, err
}

func (s *sizeRun) readTraffic(ctx context.Context) (t sizeTraffic, _ error) {
	for _, m := range s.cluster.Members {
		if err := get(ctx, m.ClientURL+"/metrics", t.add); err != nil {
			return t, err
		}
	}
	return t, nil
}

// add reads a member's metrics. A pipe only carries calls, which are counted under their own methods.
func (t *sizeTraffic) add(text io.Reader) error {
	lines := bufio.NewScanner(text)
	for lines.Scan() {
		name, value, _ := strings.CutLast(lines.Text(), " ")
		number, _ := strconv.ParseFloat(value, 64) // a comment has none
		switch {
		case name == "etcd_network_client_grpc_sent_bytes_total":
			t.sent += number
		case strings.HasPrefix(name, "grpc_server_msg_received_total{") && !strings.Contains(name, `"Carry"`):
			t.requests += number
		}
	}
	return lines.Err()
}

// writeGrowth prints the operations of the first pair, first those to which the large size adds the most CPU time.
func (r *Report) writeGrowth(w io.Writer) error {
	type row struct {
		Growth
		large string
	}
	var rows []row
	for _, s := range r.Scales {
		for _, g := range s.Growth {
			if s.Pair == 0 {
				rows = append(rows, row{g, strings.TrimPrefix(s.Scenario, sizesGroup+"-")})
			}
		}
	}
	if len(rows) == 0 {
		return nil
	}
	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(b.addedCPU(), a.addedCPU()) })
	fmt.Fprintf(w, "\nEach cell has the figure at the usual size, at %d times that size, and their ratio.\n", sizeFactor)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "usual size\tms\tits CPU ms\tmembers' CPU ms\trequests\tkB sent\tkB of output\toperation")
	for _, g := range rows {
		fmt.Fprintf(t, "%d %s\t%s\t%s\n", g.Size, g.large, g.cells(), g.Operation)
	}
	return t.Flush()
}

func (g Growth) cells() string {
	cell := func(usual, large, unit float64) string {
		if usual == 0 {
			return fmt.Sprintf("0 %.0f", large/unit)
		}
		return fmt.Sprintf("%.0f %.0f %.1fx", usual/unit, large/unit, large/usual)
	}
	const ms, kB = float64(time.Millisecond), 1000
	return strings.Join([]string{
		cell(float64(g.Usual.Time), float64(g.Large.Time), ms),
		cell(float64(g.Usual.CPU), float64(g.Large.CPU), ms),
		cell(float64(g.Usual.MemberCPU), float64(g.Large.MemberCPU), ms),
		cell(g.Usual.Requests, g.Large.Requests, 1),
		cell(g.Usual.Sent, g.Large.Sent, kB),
		cell(g.Usual.Output, g.Large.Output, kB),
	}, "\t")
}
