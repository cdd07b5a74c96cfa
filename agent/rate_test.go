package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

// Guarantee of agent: The same recipes.
func TestRateIsSharedWithGo(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{})
		const crm = "POST rate/crm?rate=0.1&burst=3&key="
		began := time.Now()
		require.NoError(t, rate.New(c.c, "crm", 0.1, 3).Allow(t.Context(), "acme"))
		s.do(204, crm+"acme&n=2&wait=0", "")
		s.do(204, crm+"other&wait=0", "")

		refusal := s.do(429, crm+"acme&wait=0", "")
		require.Equal(t, "10", refusal.Header.Get("Retry-After"))
		first := refusal.next()
		require.InDelta(t, 10_000, first.RetryMS, 100)
		second := s.refused(errLimited, crm+"acme&wait=2s", "")
		require.InDelta(t, 8_000, second.RetryMS, 100)
		require.Greater(t, second.SnoozeMS, first.SnoozeMS, "snoozed jobs return one permit apart")

		s.do(204, crm+"acme", "")
		require.InDelta(t, 10*time.Second, time.Since(began), float64(time.Second), "a refused wait has taken no permit")
		require.Zero(t, countLogged(log, "WARN"))
	})
}

func TestWaitForAPermitCanBeWithdrawn(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		p := c.sidecar(Config{}).connect()
		p.call(204, "rate", "crm", "query", "rate=0.01&burst=1")
		n := p.order("rate", "crm", "query", "rate=0.01&burst=1")
		p.expectNothing(time.Second)
		p.on(n, "release")
		p.done(n, 204)
		c.Elapse(100 * time.Second)
		p.call(204, "rate", "crm", "query", "rate=0.01&burst=1&wait=0")
	})
}

func TestRateInAnOutageIsUnavailable(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.cut(time.Minute)
		s.refused(errUnavailable, "POST rate/crm?rate=1&burst=1&wait=1s", "")
	})
}

func TestBadRateIsRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for query, phrase := range map[string]string{
			"rate=1": "burst is required", "rate=0&burst=1": "0", "rate=inf&burst=1": "Inf", "rate=1&burst=2&n=3": "3",
		} {
			require.Contains(t, s.refused(errInvalid, "POST rate/crm?"+query, "").Detail, phrase)
		}
	})
}

func TestDrainGivesThePermitsThatExist(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		holder := s.connect()
		n := holder.order("lock", "export")
		holder.expect(eventHeld)
		go s.Shutdown(t.Context())
		holder.expect(eventStopping)
		for range 20 {
			holder.call(204, "rate", "crm", "query", "rate=0.01&burst=20")
		}
		holder.call(503, "rate", "crm", "query", "rate=0.01&burst=20")
		holder.on(n, "release")
		holder.done(n, 204)
	})
}
