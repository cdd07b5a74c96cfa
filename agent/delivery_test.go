package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// eachWorker runs f for a queue and for a group, with one job or message. work orders a worker with further parameters.
func eachWorker(t *testing.T, f func(t *testing.T, p *peer, work func(params string))) {
	for name, query := range map[string]string{"q": "", "t": "group=g&"} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.enqueue(1)
				_, err := c.topic("t", pubsub.MaxAge(24*time.Hour)).Publish(t.Context(), nil)
				require.NoError(t, err)
				p := c.sidecar(Config{}).connect()
				f(t, p, func(params string) { p.work(name, 1, "query", query+params) })
			})
		})
	}
}

// Guarantee of agent: Attempts.
func TestSnoozeCountsNoAttempt(t *testing.T) {
	eachWorker(t, func(t *testing.T, p *peer, work func(string)) {
		work("")
		for range 25 {
			held := p.started()
			require.Equal(t, 1, held.Item.Attempt)
			p.on(held.N, "snooze", "query", "delay=10s")
			p.expectNothing(9 * time.Second)
		}
	})
}

func TestWorkersTimeLimitFailsTheAttempt(t *testing.T) {
	eachWorker(t, func(t *testing.T, p *peer, work func(string)) {
		work("timeout=30s")
		held := p.started()
		require.InDelta(t, 30_000, held.Ends, 1500)
		p.expectNothing(29 * time.Second)
		p.expect(eventLost)
		p.on(held.N, "release")
		require.Equal(t, 2, p.started().Item.Attempt)
	})
}

func TestJobsTimeLimitPrecedesTheWorkers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q?timeout=5s", "")
		began := time.Now()
		require.Equal(t, eventLost, s.do(200, "POST take/q?timeout=1h", "").last().Event)
		require.InDelta(t, 5*time.Second, time.Since(began), float64(time.Second))
	})
}

func TestVerdictMustSuitItsHold(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		receipt := s.do(200, "POST lock/a", "").next().Receipt
		for _, request := range []string{"POST seal/" + receipt, "POST leave/" + receipt, "POST snooze/" + receipt + "?delay=1s"} {
			s.refused(errInvalid, request, "")
		}
		s.do(204, "POST release/"+receipt, "")
	})
}

func TestProgressOnAStreamReachesWatchersAndTheNextAttempt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1, queue.KeepResult(time.Hour))
		s := c.sidecar(Config{})
		worker := s.connect()
		worker.work("q", 1)
		job := worker.started()
		require.Empty(t, worker.call(200, "last-progress", job.Receipt).Body.Progress)

		watcher := s.connect()
		watch := watcher.order("watch", "q", "query", "id="+job.Item.ID, "slots", 2)
		require.Equal(t, "running", watcher.expect(eventMessage).Item.State)
		worker.on(job.N, "progress", "data", "10")
		require.JSONEq(t, "10", string(watcher.expect(eventMessage).Item.Progress))
		worker.on(job.N, "progress", "data", "20")
		worker.on(job.N, "fail")
		job = worker.started()
		require.JSONEq(t, "20", string(worker.call(200, "last-progress", job.Receipt).Body.Progress))
		worker.on(job.N, "complete")

		watcher.expectNothing(time.Minute)
		watcher.on(watch, "more", "slots", 2)
		watcher.expect(eventMessage)
		require.Equal(t, "done", watcher.expect(eventMessage).Item.State)
		watcher.done(watch, 204)
	})
}

func TestCanceledJobLogsNoWarning(t *testing.T) {
	for _, handlerTime := range []time.Duration{0, time.Minute} {
		t.Run(handlerTime.String(), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.enqueue(1)
				s, log := c.loggingSidecar(Config{})
				p := s.connect()
				p.work("q", 1)
				job := p.started()
				s.do(200, "POST cancel/q?id="+job.Item.ID, "")
				require.True(t, p.expect(eventLost).Canceled)
				p.expectNothing(handlerTime)
				p.on(job.N, "complete")
				c.Elapse(time.Minute)
				require.Zero(t, countLogged(log, "WARN"), log.String())
			})
		})
	}
}
