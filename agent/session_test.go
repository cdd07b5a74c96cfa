package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// Guarantee of agent: TTLs.
func TestHoldsWithALongTTLOutlastAnOutage(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.enqueue(1)
		_, err := c.topic("t", pubsub.MaxAge(time.Hour)).Publish(t.Context(), nil)
		require.NoError(t, err)
		s := c.sidecar(Config{})
		short := s.connect()
		short.order("lock", "short")
		short.expect(eventHeld)

		long := s.connectWith("?ttl=2m")
		var holds []int64
		for _, query := range []string{"", "mode=read", "mode=write", "limit=2"} {
			long.order("lock", "lock-"+query, "query", query)
			holds = append(holds, long.expect(eventHeld).N)
		}
		long.order("campaign", "election")
		holds = append(holds, long.expect(eventHeld).N)
		long.order("batch", "set", "query", "id=b")
		holds = append(holds, long.expect(eventHeld).N)
		long.order("enter", "barrier", "query", "parties=1")
		party := long.expect(eventHeld)
		work := long.work("q", 1)
		job := long.started()
		consume := long.work("t", 1, "query", "group=g")
		message := long.started()

		s.cut(30 * time.Second)
		c.Elapse(time.Minute)
		short.expect(eventLost)
		long.expect(eventStopping) // each worker takes no more
		long.expect(eventStopping)
		for _, n := range holds {
			long.on(n, "release")
			long.done(n, 204)
		}
		long.on(party.N, "leave")
		long.done(party.N, 204)
		long.on(job.N, "complete")
		long.done(work, 503)
		long.on(message.N, "complete")
		long.done(consume, 503)
		require.Empty(t, c.states("q"))
	})
}

// Guarantee of agent: TTLs.
func TestShortTTLFreesTheLockOfADeadCallerSooner(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connectWith("?ttl=3s")
		p.order("lock", "a")
		p.expect(eventHeld)
		c.Elapse(time.Minute)
		valid, _, _ := p.state()
		p.disconnect()
		died := time.Now()
		s.do(200, "POST lock/a", "")
		require.WithinRange(t, time.Now(), died.Add(valid-time.Second), died.Add(3*time.Second))
	})
}

func TestBlockedCallerKeepsItsLockForItsTTL(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connectWith("?ttl=1m")
		p.order("lock", "a")
		p.expect(eventHeld)
		p.block(true)
		p.expectNothing(55 * time.Second)
		p.expect(eventLost)
	})
}

func TestSessionOfATTLIsSharedAndClosedWhenIdle(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		leases := func() int {
			ids, err := c.c.Leases(t.Context())
			require.NoError(t, err)
			return len(ids)
		}
		before := leases()
		first := s.do(200, "POST lock/a?ttl=30s", "")
		second := s.do(200, "POST campaign/b?ttl=29.5s", "")
		s.do(204, "POST release/"+second.next().Receipt, "")
		receipt := first.next().Receipt
		first.holdFor(2 * sessionIdle)
		require.Equal(t, before+1, leases())
		s.do(204, "POST release/"+receipt, "")
		c.Elapse(sessionIdle + time.Second)
		require.Equal(t, before, leases())
	})
}

func TestLostSessionOfATTLIsReplaced(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connectWith("?ttl=3s")
		held := p.order("lock", "a")
		p.expect(eventHeld)
		s.cut(10 * time.Second)
		p.expect(eventLost)
		p.on(held, "release")
		p.done(held, 410)
		c.Elapse(30 * time.Second)
		p.order("lock", "a")
		p.expect(eventHeld)
	})
}

func TestBadTTLIsRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		require.Contains(t, s.refused(errInvalid, "POST lock/a?ttl=1s", "").Detail, `ttl="1s" must be a duration from 2s to 24h`)
		s.refused(errInvalid, "GET stream?ttl=25h", "", "Connection", "upgrade", "Upgrade", "websocket")
		s.connect().call(400, "lock", "a", "query", "ttl=30s")
	})
}

// Guarantee of agent: TTLs.
func TestCompletionOutlastsAnOutageThatItsSessionSurvives(t *testing.T) {
	for name, query := range map[string]string{"q": "", "t": "group=g"} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.enqueue(1)
				_, err := c.topic("t", pubsub.MaxAge(time.Hour)).Publish(t.Context(), nil)
				require.NoError(t, err)
				s := c.sidecar(Config{})
				p := s.connectWith("?ttl=5m")
				work := p.work(name, 1, "query", query)
				delivery := p.started()
				s.cut(2 * settleTimeout)
				p.on(delivery.N, "complete")
				p.expect(eventStopping)
				p.done(work, 503) // and no problem of the delivery
				s.do(204, "POST complete/"+delivery.Receipt, "")
			})
		})
	}
}

func TestSessionOfATTLHasTheClientsStopTime(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecarWith(client.Config{SessionTTL: time.Minute, SessionStopTime: 15 * time.Second}, Config{})
		require.Contains(t, s.refused(errInvalid, "POST lock/a?ttl=3s", "").Detail, "stop time 15s")
		p := s.connectWith("?ttl=2m")
		p.order("lock", "a")
		p.expect(eventHeld)
		p.disconnect()
		died := time.Now()
		s.do(200, "POST lock/a", "")
		require.InDelta(t, promiseMax+15*time.Second, time.Since(died), float64(time.Second))
	})
}
