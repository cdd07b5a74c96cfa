package agent

import (
	"context"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (s *sidecar) stopTime() time.Duration {
	session, err := s.client.Session(s.t.Context())
	require.NoError(s.t, err)
	return session.StopTime()
}

// exit stops the agent as its command does.
func (s *sidecar) exit(drain time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), drain)
	defer cancel()
	s.Shutdown(ctx)
	_ = s.client.Close()
}

// awaitLoss reads the holder's lines to the last, and returns the latest time that they have promised.
func (h contest) awaitLoss() time.Time {
	var promised int64
	line := h.first
	for ; line.Event == eventHeld; line = h.holder.next() {
		promised = max(promised, line.Until)
	}
	require.Equal(h.t, eventLost, line.Event)
	return time.UnixMilli(promised)
}

// ends has the ways in which a hold ends while its caller works. reachable means that a receipt can still free it.
var ends = map[string]struct {
	begin     func(contest)
	reachable bool
}{
	"no drain":        {func(h contest) { h.agent.exit(0) }, true},
	"short drain":     {func(h contest) { h.agent.exit(3 * time.Second) }, true},
	"long drain":      {func(h contest) { h.agent.exit(20 * time.Second) }, true},
	"client close":    {func(h contest) { _ = h.agent.client.Close() }, true},
	"not reading":     {func(h contest) { h.setBacklog(1) }, true},
	"server shutdown": {func(h contest) { _ = h.agent.server.Shutdown(context.Background()) }, false},
	"outage":          {func(h contest) { h.agent.cut(time.Minute) }, false},
}

// Guarantee of agent: Stop time through the agent.
func TestNextHolderWaitsForThePromiseAndTheStopTime(t *testing.T) {
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			eachHold(t, func(t *testing.T, h contest) {
				stopTime := h.agent.stopTime()
				if h.kind == "job" { // the agent's worker goes on to ask for another job
					h.agent.do(204, h.request+"wait=500ms", "")
				}
				var ending sync.WaitGroup
				defer ending.Wait()
				ending.Go(func() { end.begin(h) })
				free := h.awaitLoss().Add(stopTime)
				h.succession()
				require.WithinRange(t, time.Now(), free, free.Add(2*time.Second))
			})
		})
	}
}

func TestReceiptAfterALossEndsTheWaitAndCompletesNothing(t *testing.T) {
	for name, end := range ends {
		if !end.reachable {
			continue
		}
		t.Run(name, func(t *testing.T) {
			eachHold(t, func(t *testing.T, h contest) {
				stopTime := h.agent.stopTime()
				var ending sync.WaitGroup
				defer ending.Wait()
				ending.Go(func() { end.begin(h) })
				h.awaitLoss()
				told := time.Now()
				h.agent.refused(errLost, "POST complete/"+h.first.Receipt, "")
				h.succession()
				require.Less(t, time.Since(told), stopTime)
			})
		})
	}
}

func TestStoppingAgentKeepsAHoldWhoseConnectionBroke(t *testing.T) {
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			eachHold(t, func(t *testing.T, h contest) {
				free := time.UnixMilli(h.first.Until).Add(h.agent.stopTime())
				h.holder.close()
				var ending sync.WaitGroup
				defer ending.Wait()
				ending.Go(func() { end.begin(h) })
				h.succession()
				require.WithinRange(t, time.Now(), free, free.Add(2*time.Second))
			})
		})
	}
}

// Guarantee of agent: Releases.
func TestStoppingAgentStoresAReceiptAfterABrokenConnection(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		h.holder.close()
		var exiting sync.WaitGroup
		exiting.Go(func() { h.agent.exit(0) })
		h.Elapse(time.Second)
		h.agent.do(204, "POST complete/"+h.first.Receipt, "")
		exiting.Wait()
		require.Less(t, time.Now().UnixMilli(), h.first.Until)
		if h.first.ID == "" {
			h.succession()
			return
		}
		h.Elapse(30 * time.Second)
		require.Empty(t, h.waiter)
	})
}

// Guarantee of agent: Stop time through the agent.
func TestTimedOutJobWaitsForTheStopTime(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		h := contest{cluster: c, agent: c.sidecar(Config{})}
		_, err := c.queue("q").Enqueue(t.Context(), nil, queue.Timeout(3*time.Second))
		require.NoError(t, err)
		h.holder = h.agent.do(200, "POST take/q", "")
		timeout := time.Now().Add(3 * time.Second)
		h.first = h.holder.next()
		h.waiter = h.agent.waiter("POST take/q")
		require.WithinRange(t, h.awaitLoss(), timeout, timeout.Add(timeoutSlack))
		require.Equal(t, 2, h.succession().Attempt)
		require.GreaterOrEqual(t, time.Since(timeout), h.agent.stopTime())
	})
}

func TestTimedOutJobOfASilentCallerCostsOneAttempt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		_, err := c.queue("q").Enqueue(t.Context(), nil, queue.Timeout(time.Second))
		require.NoError(t, err)
		for i, idle := range []time.Duration{s.stopTime() + timeoutSlack/2, 10 * time.Second, 0} {
			holder := s.do(200, "POST take/q", "")
			require.Equal(t, i+1, holder.next().Attempt)
			holder.last()
			c.Elapse(idle)
		}
	})
}

func TestOnlyTheCallersCloseIsARelease(t *testing.T) {
	require.Equal(t, errGone, disconnection(nil))
	for err, want := range map[error]error{syscall.EPIPE: errGone, os.ErrDeadlineExceeded: errUnread, net.ErrClosed: errStopping} {
		require.Equal(t, want, disconnection(&net.OpError{Op: "write", Err: err}))
	}
}

// Guarantee of agent: Draining.
func TestDrainGrantsLocksOnlyWhileAHandlerRuns(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		h.setBacklog(0) // no padding, since this test does not read
		busy := h.other.do(200, "POST lock/busy?release=close", "")
		earlier := h.agent.waiter("POST lock/busy")
		var exiting sync.WaitGroup
		defer exiting.Wait()
		deadline := time.Now().Add(5 * time.Second)
		exiting.Go(func() { h.agent.exit(time.Until(deadline)) })
		synctest.Wait()

		if h.kind == "lock" || h.kind == "campaign" {
			h.agent.refused(errUnavailable, "POST lock/free", "")
			busy.close()
			await(t, earlier, 503)
			h.agent.do(204, "POST release/"+h.first.Receipt, "")
			return
		}
		granted := h.agent.do(200, "POST lock/free", "").next()
		require.LessOrEqual(t, granted.Until, deadline.UnixMilli())
		busy.close()
		await(t, earlier, 200)
		h.agent.refused(errUnavailable, "POST campaign/new", "")

		later := h.agent.waiter("POST lock/busy")
		h.agent.do(204, "POST release/"+h.first.Receipt, "")
		await(t, later, 503)
		h.agent.refused(errUnavailable, "POST lock/new", "")
		h.agent.do(204, "POST release/"+granted.Receipt, "")
	})
}

// Guarantee of agent: Draining.
func TestDrainGrantsNoLockToACallerThatIsNoHandler(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const header = "Latchkey-Handler"
		s := c.sidecar(Config{}).withoutPadding()
		s.do(201, "POST enqueue/q", "")
		job := s.do(200, "POST take/q", "").next()
		busy := s.do(200, "POST lock/busy", "", header, "false").next()
		other := s.start(t.Context(), "POST lock/busy", "", header, "false")
		synctest.Wait()
		handler := s.start(t.Context(), "POST lock/busy", "", header, "true")
		synctest.Wait()
		var exiting sync.WaitGroup
		defer exiting.Wait()
		exiting.Go(func() { s.exit(5 * time.Second) })

		await(t, other, 503)
		s.refused(errUnavailable, "POST lock/free", "", header, "false")
		s.refused(errUnavailable, "POST lock/free?wait=0", "", header, "false")
		s.do(204, "POST release/"+busy.Receipt, "")
		s.do(204, "POST release/"+await(t, handler, 200).next().Receipt, "")
		s.do(204, "POST complete/"+job.Receipt, "")
	})
}

func TestBrokenLockWaitsForTheReceiptOrTheStopTime(t *testing.T) {
	for _, sendsReceipt := range []bool{true, false} {
		eachHold(t, func(t *testing.T, h contest) {
			if h.kind != "lock" {
				return
			}
			var breaking sync.WaitGroup
			defer breaking.Wait()
			free := time.Now().Add(h.agent.stopTime())
			breaking.Go(func() { assert.NoError(t, lock.Break(t.Context(), h.c, "a/b", fence.Token(h.first.Token))) })
			h.awaitLoss()
			if sendsReceipt {
				h.Elapse(time.Second)
				free = time.Now()
				require.Empty(t, h.waiter)
				require.Contains(t, h.agent.refused(errLost, "POST release/"+h.first.Receipt, "").Detail, "broken")
			}
			h.succession()
			require.WithinRange(t, time.Now(), free, free.Add(200*time.Millisecond))
		})
	}
}
