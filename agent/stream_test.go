package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestStreamServesTheRoutes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		large := `"` + strings.Repeat("x", 500_000) + `"`
		for _, value := range []string{`null`, `{"a":1.0,"a":"\ud800<"}`, large} {
			id := p.call(201, "enqueue", "q", "value", json.RawMessage(value), "query", "delay=1h").Body.ID
			job := p.call(200, "get", "q", "query", "id="+id).Body
			require.Equal(t, value, job.Data)
			require.Equal(t, "delayed", job.State)
		}
		first := p.call(201, "enqueue", "q", "data_base64", []byte{255}, "key", "k").Body.ID
		require.Equal(t, first, p.call(200, "enqueue", "q", "key", "k").Body.ID)
		require.Equal(t, []byte{255}, p.call(200, "get", "q", "query", "id="+first).Body.Base64)

		jobs := []frame{{"value": 1}, {"value": 2, "query": "group=g"}}
		ids := p.call(201, "add", "q", "caller", "c", "number", 1, "jobs", jobs).Body.IDs
		require.Len(t, ids, 2)
		require.Equal(t, "g", p.call(200, "get", "q", "query", "id="+ids[1]).Body.Group)
		require.Equal(t, ids[1], p.call(200, "enqueue", "q", "value", 2, "key", "latchkey:c:1:1").Body.ID)
	})
}

func TestStreamRefusesABadOrderAlone(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		for _, test := range []struct {
			status   int
			do, name string
			more     []any
			detail   string
		}{
			{404, "take", "q", nil, `no order "take"`},
			{400, "enqueue", "", nil, "must not be empty"},
			{400, "enqueue", "q", []any{"query", "delay=soon"}, `delay="soon"`},
			{400, "enqueue", "q", []any{"key", ""}, "Idempotency-Key"},
			{413, "enqueue", "q", []any{"data", strings.Repeat("x", bodyBytesMax+1)}, "the limit is 1048576"},
			{413, "enqueue", "q", []any{"data", strings.Repeat("x", orderBytesMax)}, "the limit is 8388608"},
			{400, "add", "q", []any{"caller", "c", "number", 1, "jobs", []frame{{"query": "key=k"}}}, `unknown parameter "key"`},
			{400, "lock", "a", []any{"query", "release=close"}, `unknown parameter "release"`},
			{400, "work", "q", []any{"concurrency", jobsMax + 1}, "concurrency 4097 must be 1 to 4096"},
		} {
			require.Contains(t, p.call(test.status, test.do, test.name, test.more...).Body.Detail, test.detail)
		}
		p.call(201, "enqueue", "q")

		require.NoError(t, p.conn.Write(t.Context(), websocket.MessageText, []byte("{")))
		_, _, closed := p.state()
		require.Error(t, closed)
	})
}

func TestStreamIsGuardedLikeTheRoutes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{Token: "secret"})
		token := []string{"Authorization", "Bearer secret"}
		upgrade := append([]string{"Connection", "keep-alive, Upgrade", "Upgrade", "websocket"}, token...)
		s.refused(errUnauthorized, "GET stream", "")
		s.refused(errForbidden, "GET stream", "", append(upgrade, "Origin", "https://other.example")...)
		s.refused(errMethod, "POST stream", "", token...)
		require.Contains(t, s.refused(errUpgrade, "GET stream", "", token...).Detail, "proxy_set_header Upgrade $http_upgrade;")
		for _, process := range []string{"host", "host/x", "%zz/1", "%1b/1", "%ff/1"} {
			require.Contains(t, s.refused(errInvalid, "GET stream", "", append(upgrade, callerHeader, process)...).Detail, "HOST/PID")
		}
	})
}

func TestLockNamesItsCaller(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		p.order("lock", "a")
		p.expect(eventHeld)
		p.order("lock", "b", "query", "owner=billing&info=March")
		p.expect(eventHeld)
		s.do(200, "POST lock/c", "", callerHeader, "cron%2F1/7")
		for name, owner := range map[string]string{"a": "web-1/4711", "b": "billing", "c": "cron/1/7"} {
			for _, wait := range []string{"wait=0", "wait=1s"} {
				require.Regexp(t, fmt.Sprintf("held by %q with key .* since 2", owner), p.call(409, "lock", name, "query", wait).Body.Detail)
			}
		}
	})
}

// Guarantee of agent: Streams' promises.
func TestLockOnAStreamPassesOnAtItsVerdictOrAfterItsPromise(t *testing.T) {
	const promiseAndStopTime = 10 * time.Second
	for name, test := range map[string]struct {
		end      func(p *peer, s *sidecar, held received)
		from, to time.Duration
	}{
		"release":           {func(p *peer, _ *sidecar, held received) { p.on(held.N, "release") }, 0, time.Second},
		"broken connection": {func(p *peer, _ *sidecar, _ received) { p.disconnect() }, 0, promiseAndStopTime},
		"no pings":          {func(p *peer, _ *sidecar, _ received) { p.block(true) }, unreadMax - time.Second, unreadMax + time.Second},
		"receipt": {func(p *peer, s *sidecar, held received) {
			p.disconnect()
			s.connect().call(204, "release", held.Receipt)
		}, 0, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s := c.sidecar(Config{})
				p := s.connect()
				p.order("lock", "a")
				held := p.expect(eventHeld)
				p.expectNothing(time.Minute)
				valid, _, _ := p.state()
				require.Greater(t, valid, 5*time.Second)
				if name == "broken connection" {
					test.from = valid + time.Second
				}
				began := time.Now()
				test.end(p, s, held)
				next, err := lock.New(c.c, "a").Acquire(t.Context())
				require.NoError(t, err)
				require.Greater(t, int64(next.Token()), held.Token)
				require.WithinRange(t, time.Now(), began.Add(test.from), began.Add(test.to))
			})
		})
	}
}

// Guarantee of agent: Streams' promises.
func TestStreamPromisesNothingOfALostSession(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		n := p.order("lock", "a")
		p.expect(eventHeld)
		s.cut(30 * time.Second)
		require.Equal(t, n, p.expect(eventLost).N)
		p.on(n, "release")
		p.done(n, 410)
		p.expectNothing(time.Minute)
		valid, _, _ := p.state()
		require.Zero(t, valid)

		p.order("lock", "a")
		p.expect(eventHeld)
		valid, _, _ = p.state()
		require.Greater(t, valid, 5*time.Second, "a grant follows a promise that is true for it")
	})
}

func TestReleaseWithdrawsAWait(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		holder := p.order("lock", "a")
		p.expect(eventHeld)
		waiter := p.order("lock", "a")
		p.expectNothing(time.Second)
		p.on(waiter, "release")
		p.done(waiter, 204)
		p.on(holder, "release")
		p.done(holder, 204)
		p.on(holder, "release")
		p.expectNothing(time.Second)
		_, err := lock.New(c.c, "a").TryAcquire(t.Context())
		require.NoError(t, err)
	})
}

func TestHoldsOnAStreamNeedNoRequests(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{MaxRequests: 2})
		p := s.connect()
		for i := range 10 {
			p.order("lock", fmt.Sprint("a", i))
			p.expect(eventHeld)
		}
		s.do(200, "POST lock/b", "")
	})
}

// Guarantee of agent: Draining.
func TestDrainEndsWorkAndKeepsTheStream(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		p.call(201, "enqueue", "q")
		work := p.work("q", 2)
		job := p.started()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		drained := make(chan struct{})
		go func() {
			defer close(drained)
			s.Shutdown(ctx)
		}()
		for range 2 {
			stopping := p.expect(eventStopping)
			if stopping.N == work {
				require.Equal(t, 503, stopping.Status)
			} else {
				require.InDelta(t, 20_000, stopping.Ends, 1000)
			}
		}
		p.call(201, "enqueue", "q")
		p.call(503, "lock", "a", "handler", false)
		n := p.order("lock", "a")
		p.expect(eventHeld)
		p.expect(eventStopping)
		p.on(n, "release")
		p.done(n, 204)
		p.on(job.N, "complete")
		p.done(work, 503)
		<-drained
		require.NoError(t, ctx.Err())
		p.call(404, "get", "q", "query", "id="+job.Item.ID)

		require.NoError(t, s.server.Shutdown(t.Context()))
		_, _, closed := p.state()
		require.Equal(t, websocket.StatusGoingAway, websocket.CloseStatus(closed))
	})
}

func TestStoppedServerDoesNotWaitForASilentCaller(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		id := p.call(201, "enqueue", "q", "data", strings.Repeat("x", 500_000)).Body.ID
		p.block(true)
		p.order("get", "q", "query", "id="+id)
		p.expectNothing(lateAfter)
		s.Shutdown(t.Context())
		require.NoError(t, s.server.Shutdown(t.Context()))
		p.expectNothing(2 * lineInterval)
		_, _, closed := p.state()
		require.Error(t, closed)
	})
}

func TestLeaderOnAStreamGetsNoMoreTimeInADrain(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		n := p.order("campaign", "e", "data", "10.0.0.1")
		p.expect(eventHeld)
		p.expectNothing(5 * time.Second)
		valid, _, _ := p.state()
		began := time.Now()
		go s.Shutdown(t.Context())
		require.InDelta(t, valid.Milliseconds(), p.expect(eventStopping).Ends, 1000)
		require.Contains(t, p.expect(eventLost).Cause, "shutting down")
		require.WithinDuration(t, began.Add(valid), time.Now(), time.Second)
		p.done(n, 410)
		require.WithinDuration(t, began.Add(valid+2*time.Second), time.Now(), time.Second)
	})
}

// Guarantee of agent: Subscriptions.
func TestSubscriptionOnAStreamKeepsToItsSlotsAndResumes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		topic := c.topic("t", pubsub.MaxAge(time.Hour))
		p := c.sidecar(Config{}).connect()
		n := p.order("subscribe", "t", "slots", 1)
		start := p.expect(eventPosition).Position
		for _, value := range []string{"1", "2"} {
			_, err := topic.Publish(t.Context(), []byte(value))
			require.NoError(t, err)
		}
		first := p.expect(eventMessage)
		require.Equal(t, "1", first.Item.Data)
		p.expectNothing(time.Minute)
		p.on(n, "more", "slots", 1)
		require.Equal(t, "2", p.expect(eventMessage).Item.Data)

		for position, next := range map[string]string{start: "1", first.Position: "2"} {
			other := c.sidecar(Config{}).connect()
			other.order("subscribe", "t", "slots", 1, "position", position)
			require.Equal(t, position, other.expect(eventPosition).Position)
			require.Equal(t, next, other.expect(eventMessage).Item.Data)
		}

		foreign := c.sidecar(Config{}).connect()
		foreign.order("subscribe", "t", "position", "0000000000000000-1.0")
		foreign.expect(eventPosition)
		require.Contains(t, foreign.expect(eventGap).Cause, "created again")
	})
}

// Guarantee of agent: Slow links.
func TestUnacknowledgedBulkDelaysNoPromise(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		id := p.call(201, "enqueue", "q", "data", strings.Repeat("x", 500_000)).Body.ID
		p.block(true)
		for range 4 {
			p.order("get", "q", "query", "id="+id)
		}
		_, bytes, _ := p.state()
		require.Less(t, bytes, int64(windowBytes+2*pieceBytes))
		p.write(frame{"do": "ping"})
		_, withPong, _ := p.state()
		require.Greater(t, withPong, bytes)

		p.block(false)
		for range 4 {
			require.Equal(t, http.StatusOK, p.expect(eventDone).Status)
		}
	})
}

func TestBurstOfOrdersWaitsForItsTurns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const orders = 5 * orderTurns
		s := c.sidecar(Config{MaxRequests: orderTurns})
		p := s.connect()
		p.call(201, "enqueue", "q")
		s.cut(time.Second)
		for i := range orders {
			p.order("enqueue", "q", "query", fmt.Sprint("key=", i))
		}
		for range orders {
			require.Equal(t, http.StatusCreated, p.expect(eventDone).Status)
		}
	})
}

func TestOnlyAcquisitionsThatUseTheClusterTakeTurns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		for i := range claimTurns {
			name := fmt.Sprint("taken", i)
			_, err := lock.New(c.c, name).Acquire(t.Context())
			require.NoError(t, err)
			p.order("lock", name) // waits for another session
			p.order("lock", name) // waits for this one
			p.order("campaign", "e")
		}
		p.expect(eventHeld)
		p.expectNothing(time.Second)
		require.Empty(t, s.acquiring)

		s.cut(time.Second)
		for i := range 2 * claimTurns {
			p.order("lock", fmt.Sprint("free", i))
		}
		synctest.Wait()
		require.Len(t, s.acquiring, claimTurns)
		for range 2 * claimTurns {
			p.expect(eventHeld)
		}
	})
}
