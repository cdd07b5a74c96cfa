//go:build integration

package holds

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const (
	// ttl and stopTime are the client's defaults.
	ttl      = 10 * time.Second
	stopTime = 2 * time.Second

	soon       = 300 * time.Millisecond
	forever    = time.Hour
	retryPause = 10 * time.Millisecond
	// patience is how long a trial waits for an event. It exceeds every bound.
	patience = time.Minute
)

// trial is a cluster with a process that holds, and one that wants to hold next.
type trial struct {
	t                 *testing.T
	ctx               context.Context // ends with the trial
	cluster           *servertest.Cluster
	holder, successor *process
	session           *client.Session    // the holder's first
	cancelHolder      context.CancelFunc // ends the context of the holder's program
	background        sync.WaitGroup

	calls                  atomic.Int64 // of the work
	held, ended, succeeded *event
}

// event is something that happens once.
type event struct {
	what     string
	happened chan struct{}
	at       time.Time // set before happened is closed
}

func newEvent(what string) *event { return &event{what: what, happened: make(chan struct{})} }

func (e *event) happen() {
	e.at = time.Now()
	close(e.happened)
}

func (e *event) hasHappened() bool {
	select {
	case <-e.happened:
		return true
	default:
		return false
	}
}

// await returns the time of the event.
func (e *event) await(t *testing.T) time.Time {
	t.Helper()
	select {
	case <-e.happened:
	case <-time.After(patience):
		t.Fatalf("liveness: waited %v for %s", patience, e.what)
	}
	return e.at
}

// newTrial starts the cluster and the processes. conf is that of the holder's client.
func newTrial(t *testing.T, conf client.Config) *trial {
	tr := &trial{
		t: t, ctx: t.Context(),
		held: newEvent("the first hold"), ended: newEvent("the end of the holder's context"), succeeded: newEvent("the successor"),
	}
	tr.cluster = servertest.One(t, func(c *server.Config) { c.HeartbeatInterval = 200 * time.Millisecond })
	tr.holder = newProcess(t, tr.cluster, "a", conf)
	tr.successor = newProcess(t, tr.cluster, "b", client.Config{})
	t.Cleanup(tr.background.Wait)
	session, err := tr.holder.client.Session(tr.ctx)
	require.NoError(t, err)
	tr.session = session
	return tr
}

// start runs f in the background. f must return when the trial's context has ended.
func (tr *trial) start(f func()) { tr.background.Go(f) }

func (tr *trial) awaitLoss() { <-tr.session.Context().Done() }

// contend lets the holder take a hold of kind k, and the successor wait for it. The holder stops need after its context has ended.
func (tr *trial) contend(k kind, need time.Duration) {
	if k.feed != nil {
		require.NoError(tr.t, k.feed(tr.ctx, tr.successor.client))
	}
	ctx, cancel := context.WithCancel(tr.ctx)
	tr.cancelHolder = cancel
	w := func(ctx context.Context) error { return tr.work(ctx, need) }
	tr.start(func() { _ = k.hold(ctx, tr.holder, w) })
	tr.held.await(tr.t)
	next := k.next
	if next == nil {
		next = k.hold
	}
	tr.start(func() {
		for !tr.succeeded.hasHappened() && backoff.Sleep(tr.ctx, retryPause) {
			_ = next(tr.ctx, tr.successor, w) // an outage can end the wait
		}
	})
	bubble.Sleep(time.Second)
	require.False(tr.t, tr.ended.hasHappened(), "the hold has ended by itself")
	require.False(tr.t, tr.succeeded.hasHappened(), "the hold does not keep the successor out")
}

// work is the holder's at the first call, and the successor's at the second. A program that holds again after a loss can
// thus be its own successor.
func (tr *trial) work(ctx context.Context, need time.Duration) error {
	switch tr.calls.Add(1) {
	case 1:
		tr.held.happen()
		<-ctx.Done()
		tr.ended.happen()
		backoff.Sleep(tr.ctx, need)
	case 2:
		tr.succeeded.happen()
	}
	<-ctx.Done()
	return ctx.Err()
}
