package upgrade_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The queue and the limit of testdata/groupprogram.
const (
	exportQueue = "exports"
	exportLimit = 3
)

// exportRig is a service with a queue that its customers share. Its released processes are testdata/groupprogram, and
// its current ones are clients in the test's process.
type exportRig struct {
	*testing.T
	ctx       context.Context
	endpoint  string
	released  string // the path of the program
	ledger    *exportLedger
	ledgerURL string
	gate      chan struct{} // closed to end the gated jobs
	lastJob   atomic.Int64

	client *client.Client
	queue  *queue.Queue[string] // an operator's
}

func newExportRig(t *testing.T) *exportRig {
	r := &exportRig{T: t, released: filepath.Join(t.TempDir(), "groupprogram"), ledger: newExportLedger(t), gate: make(chan struct{})}
	err := harness.BuildProgram(t.Context(), lastRelease.Commit, "upgrade/testdata/groupprogram/main.go", r.released)
	if errors.Is(err, harness.ErrNoHistory) {
		testrun.Missing(t, err)
	}
	require.NoError(t, err)
	r.endpoint = interoptest.Start(t, string(harness.Latchkey), 1).Endpoints()[0]
	r.ctx = interoptest.Context(t)
	reports := httptest.NewServer(r.ledger)
	t.Cleanup(reports.Close)
	r.ledgerURL = reports.URL
	return r
}

func (r *exportRig) open() (*client.Client, *queue.Queue[string]) {
	c, err := client.New(client.Config{Endpoints: []string{r.endpoint}})
	require.NoError(r, err)
	r.Cleanup(func() { assert.NoError(r, c.Close()) })
	q, err := queue.Open[string](r.ctx, c, exportQueue)
	require.NoError(r, err)
	return c, q
}

// background runs f until stop is called or the test ends.
func (r *exportRig) background(f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(r, f(ctx)) })
	stop = func() {
		cancel()
		running.Wait()
	}
	r.Cleanup(stop)
	return stop
}

// releasedProcess is a running testdata/groupprogram.
type releasedProcess struct {
	pid    int
	input  io.Writer
	output *bufio.Scanner
	stop   func() // waits for an orderly exit
}

func (r *exportRig) launch(args ...string) *releasedProcess {
	cmd := exec.Command(r.released, append([]string{r.endpoint}, args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(r, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(r, err)
	require.NoError(r, cmd.Start())
	stop := sync.OnceFunc(func() {
		kill := time.AfterFunc(interoptest.Timeout, func() { _ = cmd.Process.Kill() })
		defer kill.Stop()
		assert.NoError(r, stdin.Close())
		assert.NoError(r, cmd.Wait(), "%q:\n%s", args, &stderr)
	})
	r.Cleanup(stop)
	return &releasedProcess{pid: cmd.Process.Pid, input: stdin, output: bufio.NewScanner(stdout), stop: stop}
}

// exportProducer enqueues a customer's job.
type exportProducer func(customer, job string, delay time.Duration) error

// enqueue is the exportProducer of the command "produce".
func (p *releasedProcess) enqueue(customer, job string, delay time.Duration) error {
	if _, err := fmt.Fprintln(p.input, customer, int64(delay), job); err != nil {
		return err
	}
	if !p.output.Scan() {
		return errors.New("the producer has exited")
	}
	if answer := p.output.Text(); answer != "ok" {
		return errors.New(answer)
	}
	return nil
}

// currentProducer passes the customer to queue.Group or queue.Tenant.
func (r *exportRig) currentProducer(as func(string) queue.EnqueueOption) exportProducer {
	_, q := r.open()
	return func(customer, job string, delay time.Duration) error {
		_, err := q.Enqueue(r.ctx, job, as(customer), queue.Delay(delay))
		return err
	}
}

// send enqueues a new job that must run.
func (r *exportRig) send(p exportProducer, customer string, kind exportKind, delay time.Duration) error {
	job := fmt.Sprintf("%s/%d", kind, r.lastJob.Add(1))
	r.ledger.expect(job)
	return p(customer, job, delay)
}

// sendNth sends the nth job of the usual load, in which some jobs fail and some are delayed.
func (r *exportRig) sendNth(p exportProducer, n int) error {
	const customers = 5
	customer := fmt.Sprint("customer-", n%customers)
	switch {
	case n%7 == 0:
		return r.send(p, customer, failingExport, 0)
	case n%11 == 0:
		return r.send(p, customer, plainExport, 200*time.Millisecond)
	}
	return r.send(p, customer, plainExport, 0)
}

// load sends up to 100 jobs a second.
func (r *exportRig) load(p exportProducer) (stop func()) {
	return r.background(func(ctx context.Context) error {
		ticks := time.Tick(10 * time.Millisecond)
		for n := 0; ; n++ {
			select {
			case <-ticks:
			case <-ctx.Done():
				return nil
			}
			if err := r.sendNth(p, n); err != nil {
				return err
			}
		}
	})
}

func (r *exportRig) startCurrentWorker(name string) (stop func()) {
	_, q := r.open()
	handle := func(ctx context.Context, j *queue.Job[string]) error {
		run := exportRun{job: j.Value, owner: "group " + j.Group, firstAttempt: j.Attempt == 1}
		if j.Tenant != "" {
			run.owner = "tenant " + j.Tenant
		}
		r.ledger.start(run)
		err := r.perform(ctx, run)
		r.ledger.end(run, name, err == nil)
		return err
	}
	return r.background(func(ctx context.Context) error { return q.Run(ctx, handle, queue.WithConcurrency(8)) })
}

func (r *exportRig) perform(ctx context.Context, run exportRun) error {
	if run.kind() == failingExport && run.firstAttempt {
		return queue.Retry(errors.New("the export failed"), 20*time.Millisecond)
	}
	if run.kind() != gatedExport {
		<-time.After(5 * time.Millisecond) // the job's work
		return nil
	}
	select {
	case <-r.gate:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// await waits until a count of the ledger has reached a number.
func (r *exportRig) await(name string, least int) {
	r.awaitLedger(fmt.Sprintf("%d %s", least, name), func() bool { return r.ledger.count(name) >= least })
}

// awaitMore waits until a count of the ledger has grown by 30.
func (r *exportRig) awaitMore(name string) { r.await(name, r.ledger.count(name)+30) }

func (r *exportRig) awaitLedger(what string, done func() bool) {
	for !done() {
		select {
		case <-r.ledger.changed:
		case <-r.ctx.Done():
			require.FailNow(r, "waiting for "+what, "%s", r.ledger)
		}
	}
}

// awaitStats reads the queue's counts at once, and after each change of the store, until done returns true.
func (r *exportRig) awaitStats(what string, done func(queue.Stats) bool) {
	for _, err := range r.client.WatchBatches(r.ctx, "", client.Prefix()) {
		require.NoError(r, err, "waiting for %s", what)
		stats, err := r.queue.Stats(r.ctx)
		require.NoError(r, err)
		if done(stats) {
			return
		}
	}
}
