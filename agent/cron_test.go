package agent

import (
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// states returns those of a queue's jobs.
func (c *cluster) states(name string) (states []queue.State) {
	for in, err := range c.queue(name).Items(c.t.Context(), queue.Filter{}) {
		require.NoError(c.t, err)
		states = append(states, in.State)
	}
	return states
}

// Guarantee of agent: The same recipes.
func TestCronFiresEachTickOnceWhileACallerRunsIt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const query = "entry=digest&schedule=@every+1m&tenant=acme"
		s := c.sidecar(Config{})
		p := c.sidecar(Config{}).connect()
		n := p.order("cron", "q", "query", query, "data", "7")
		p.expect(eventRunning)
		response := s.do(200, "POST cron/q?"+query, "7")
		for range 130 {
			require.Equal(t, eventRunning, response.next().Event)
		}
		require.Len(t, c.states("q"), 2)
		response.close()
		c.Elapse(time.Minute)
		p.on(n, "release")
		p.done(n, 204)
		c.Elapse(time.Hour)
		require.Len(t, c.states("q"), 3)

		job := s.do(200, "POST take/q", "").next()
		require.Equal(t, []string{"7", "acme", "digest"}, []string{job.Data, job.Tenant, job.Headers["cron"]})
		s.do(204, "POST forget-cron/q?entry=digest", "")
		p.order("cron", "q", "query", query)
		p.expect(eventRunning)
		c.Elapse(time.Second)
		require.Len(t, c.states("q"), 3, "a forgotten entry has missed no tick")
	})
}

func TestCronMovesOnWhenItsAgentStopsOrIsCutOff(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		p := s.connect()
		n := p.order("cron", "q", "query", "entry=a&schedule=@hourly")
		p.expect(eventRunning)
		s.cut(time.Minute)
		p.done(n, 503)
		c.Elapse(2 * time.Minute)
		response := s.do(200, "POST cron/q?entry=a&schedule=@hourly", "")
		response.next()
		s.Shutdown(t.Context())
		require.Equal(t, "urn:latchkey:unavailable", response.next().Type)
	})
}

func TestBadCronEntryIsRefusedAtOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for query, phrase := range map[string]string{
			"entry=a": "schedule is required", "entry=a&schedule=61+*+*+*+*": "61", "entry=a/b&schedule=@daily": "a/b",
			"entry=a&schedule=@daily&priority=5": "5",
		} {
			require.Contains(t, s.refused(errInvalid, "POST cron/q?"+query, "").Detail, phrase)
		}
		s.refused(errNotFound, "POST forget-cron/missing?entry=a", "")
	})
}

func TestNextTick(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		berlin := "GET next-tick/" + url.PathEscape("CRON_TZ=Europe/Berlin 0 9 * * *")
		require.Equal(t, time.Date(2027, 7, 2, 7, 0, 0, 0, time.UTC), s.do(200, berlin+"?since=2027-07-01T07:00:00Z", "").next().Time)
		require.WithinRange(t, s.do(200, berlin, "").next().Time, time.Now(), time.Now().Add(24*time.Hour))
		s.refused(errInvalid, berlin+"?since=9999-12-31T12:00:00Z", "")
		require.Contains(t, s.refused(errInvalid, "GET next-tick/daily", "").Detail, `"daily"`)
	})
}
