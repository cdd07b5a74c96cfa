package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	writePeriod  = time.Millisecond // 1 kHz
	writeTimeout = 10 * time.Second
	maxWriting   = 20_000 // puts under way; a tick beyond it is skipped
	writtenKeys  = "bench/failover/"
	// watchPatience is how long after the writes a watch may come back. The official
	// client's never leaves a member that hangs or is cut off, unless it is told to.
	watchPatience = 3 * time.Second
	trialTimeout  = 60 * time.Second
)

// fault is one way for a leader to go.
type fault struct {
	name    string
	network bool // it needs harness.Config.Network
	begin   func(context.Context, *harness.Member) (mend func() error, err error)
}

// faults are the scenarios that are no load.
var faults = []fault{
	{name: "failover", begin: func(ctx context.Context, m *harness.Member) (func() error, error) {
		return func() error { return m.Start(ctx) }, m.Kill()
	}},
	{name: "hang", begin: func(_ context.Context, m *harness.Member) (func() error, error) {
		return m.Resume, m.Pause()
	}},
	{name: "cut", network: true, begin: func(_ context.Context, m *harness.Member) (func() error, error) {
		restore := m.CutOff()
		return func() error { restore(); return nil }, nil
	}},
	{name: "stop", begin: func(ctx context.Context, m *harness.Member) (func() error, error) {
		return func() error { return m.Start(ctx) }, m.Terminate(ctx)
	}},
}

// Failover is one fault of a leader, as a client has seen it that writes, watches
// what it writes, and holds a lock.
type Failover struct {
	Fault      string        `json:"fault"`
	Kind       harness.Kind  `json:"kind"`
	Client     string        `json:"client"`
	Trial      int           `json:"trial"`
	Gap        time.Duration `json:"gap_ns"`       // longest time without a successful put
	WatchGap   time.Duration `json:"watch_gap_ns"` // without an event
	WatchStuck bool          `json:"watch_stuck"`  // WatchGap is only as long as the trial has waited
	LockLost   bool          `json:"lock_lost"`
	Failed     int64         `json:"failed"` // puts that the client reported as failed
}

// writer puts at a fixed rate whatever the answers, so that a pause shows in
// the answers and does not slow the questions down.
type writer struct {
	client  witness
	answers timeline // of those that succeeded
	failed  atomic.Int64
}

func (w *writer) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, maxWriting)
	ticks := time.NewTicker(writePeriod)
	defer ticks.Stop()
	for n := 0; ; n++ {
		select {
		case <-ticks.C:
		case <-ctx.Done():
			return
		}
		select {
		case slots <- struct{}{}:
		default:
			continue
		}
		wg.Go(func() {
			w.put(ctx, n)
			<-slots
		})
	}
}

func (w *writer) put(ctx context.Context, n int) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	switch err := w.client.put(ctx, fmt.Sprintf("%s%03d", writtenKeys, n%writeKeys)); {
	case err == nil:
		w.answers.mark()
	case !errors.Is(context.Cause(ctx), context.Canceled):
		w.failed.Add(1)
	}
}

// background runs work until stop is called, which waits for its end.
func background(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	return func() { cancel(); wg.Wait() }
}

// try takes the leader of a running cluster away, measures, and brings the member back.
func (f fault) try(ctx context.Context, c *harness.Cluster, client witness, out *Failover) error {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	release, err := client.lock(ctx, fmt.Sprint("bench/held/", out.Client, out.Trial))
	if err != nil {
		return err
	}
	mend, err := f.underLoad(ctx, c.Members[leader], client, out)
	if err != nil {
		return err
	}
	if err := mend(); err != nil {
		return err
	}
	if _, err := c.Leader(ctx); err != nil {
		return err
	}
	if err := release(); !errors.Is(err, errLockLost) {
		return err
	}
	out.LockLost = true
	return nil
}

func (f fault) underLoad(ctx context.Context, leader *harness.Member, client witness, out *Failover) (mend func() error, err error) {
	w, events := &writer{client: client}, new(timeline)
	defer background(ctx, w.run)()
	defer background(ctx, func(ctx context.Context) { client.watch(ctx, writtenKeys, events.mark) })()
	if err := events.awaitSteady(ctx, time.Now()); err != nil {
		return nil, fmt.Errorf("wait for steady events before the fault: %w", err)
	}
	began := time.Now()
	if mend, err = f.begin(ctx, leader); err != nil {
		return nil, err
	}
	if err := w.answers.awaitSteady(ctx, began.Add(steadyGap)); err != nil {
		return nil, fmt.Errorf("wait for steady writes after the fault: %w", err)
	}
	patient, cancel := context.WithTimeout(ctx, watchPatience)
	defer cancel()
	out.WatchStuck = events.awaitSteady(patient, began.Add(steadyGap)) != nil
	events.mark() // ends a gap that is still open
	out.Gap, out.WatchGap, out.Failed = w.answers.longestGap(began), events.longestGap(began), w.failed.Load()
	return mend, nil
}

// writeFailovers prints a row for each fault, side and client.
func (r *Report) writeFailovers(w io.Writer) error {
	if len(r.Failovers) == 0 {
		return nil
	}
	var rows []string
	trials := make(map[string][]Failover)
	for _, f := range r.Failovers {
		row := fmt.Sprintf("%s\t%s\t%s", f.Fault, f.Kind, f.Client)
		if trials[row] = append(trials[row], f); f.Trial == 0 {
			rows = append(rows, row)
		}
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\nfault\ton\tthrough the\ttrials\tlongest gap of writes p50\tp99\tof events p50\tp99\twatches stuck\tlocks lost\tputs failed\t")
	for _, row := range rows {
		fmt.Fprintf(t, "%s\t%s\t\n", row, failoverCells(trials[row]))
	}
	return t.Flush()
}

func failoverCells(trials []Failover) string {
	var writes, events []float64
	var stuck, lost, failed int64
	for _, f := range trials {
		writes, events = append(writes, f.Gap.Seconds()*1e3), append(events, f.WatchGap.Seconds()*1e3)
		failed += f.Failed
		if f.WatchStuck {
			stuck++
		}
		if f.LockLost {
			lost++
		}
	}
	gaps := func(ms []float64) string { // of up to a hundred, p99 is the longest
		slices.Sort(ms)
		return fmt.Sprintf("%.0fms\t%.0fms", median(ms), ms[len(ms)*99/100])
	}
	return fmt.Sprintf("%d\t%s\t%s\t%d\t%d\t%d", len(trials), gaps(writes), gaps(events), stuck, lost, failed)
}
