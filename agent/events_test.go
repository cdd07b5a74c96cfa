package agent

import (
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// expect reads events, each given as "name data", and returns the last id. It skips an id without an event, unless
// it expects "".
func (r *reply) expect(events ...string) (id string) {
	r.t.Helper()
	for _, want := range events {
		var f fields
		f, id = r.event()
		for want != "" && f.Event == "" {
			f, id = r.event()
		}
		require.Equal(r.t, want, strings.TrimSpace(f.Event+" "+f.Data+string(f.Base64)), f.Cause+f.Detail)
	}
	return id
}

func (c *cluster) trim(name string, keep int64) {
	t := c.topic(name)
	require.NoError(c.t, t.SetRetention(c.t.Context(), pubsub.Retention{Messages: keep}))
	trimmed, err := t.Trim(c.t.Context())
	require.NoError(c.t, err)
	require.Positive(c.t, trimmed.Keys)
}

func TestSubscriptionResumes(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s, other := c.sidecar(Config{}), c.sidecar(Config{})
		s.do(201, "POST publish/t?max-age=1h", "old")
		live := s.do(200, "GET subscribe/t", "")
		start := live.expect("")
		s.do(201, "POST publish/t", "a\n\ndata: b\r\nid: 1")
		s.do(201, "POST publish/t", "\xff")
		first := live.expect("message a\n\ndata: b\r\nid: 1")
		last := live.expect("message \xff")

		other.do(200, "GET subscribe/t?from=earliest", "").expect("", "message old")
		other.do(200, "GET subscribe/t", "", "Last-Event-ID", start).expect("", "message a\n\ndata: b\r\nid: 1")
		other.do(200, "GET subscribe/t?from=earliest", "", "Last-Event-ID", first).expect("", "message \xff")
		resumed := other.do(200, "GET subscribe/t", "", "Last-Event-ID", last)
		s.cut(20 * time.Second)
		other.do(201, "POST publish/t", "new")
		resumed.expect("", "message new")
		live.expect("message new")
	})
}

// Guarantee of agent: Subscriptions.
func TestSubscriptionReportsGaps(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		live := s.do(200, "GET subscribe/t?max-age=1h", "")
		for _, text := range []string{"a", "b", "c", "d"} {
			s.do(201, "POST publish/t", text)
		}
		afterA, afterC := live.expect("", "message a"), live.expect("message b", "message c")
		c.trim("t", 2)
		afterGap := s.do(200, "GET subscribe/t", "", "Last-Event-ID", afterA).expect("", "gap")
		s.do(200, "GET subscribe/t", "", "Last-Event-ID", afterGap).expect("", "message c")
		s.do(200, "GET subscribe/t", "", "Last-Event-ID", afterC).expect("", "message d")

		require.NoError(t, pubsub.Delete(t.Context(), c.c, "t"))
		live.expect("message d", "error")
		s.refused(errNotFound, "GET subscribe/t", "", "Last-Event-ID", afterC)
		s.do(201, "POST publish/t?max-age=1h", "again")
		s.do(200, "GET subscribe/t", "", "Last-Event-ID", afterC).expect("", "gap", "message again")
	})
}

// Trimming overtakes a subscriber that is slower than the agent's window allows, or whose agent is cut off. The history is
// compacted, so nothing can be read from it.
func TestOvertakenSubscriberIsTold(t *testing.T) {
	for _, slow := range []bool{true, false} {
		t.Run(strconv.FormatBool(slow), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				s, topic := c.sidecar(Config{}), c.topic("t", pubsub.Unlimited())
				live := s.do(200, "GET subscribe/t", "")
				live.expect("")
				if !slow {
					s.cut(5 * time.Second)
				}
				ballast := strings.Repeat("x", keptBytes/16)
				for i := range 20 {
					_, err := topic.Publish(t.Context(), []byte(strconv.Itoa(i)+ballast))
					require.NoError(t, err)
					synctest.Wait() // until the agent is blocked on the slow subscriber
				}
				c.trim("t", 1)
				require.NoError(t, c.c.Compact(t.Context(), c.c.Seen()))
				if slow {
					live.expect("message 0" + ballast)
				}
				live.expect("gap", "message 19"+ballast)
			})
		})
	}
}

// Guarantee of agent: Subscriptions.
func TestAnotherClusterIsAGap(t *testing.T) {
	for name, request := range map[string]string{"topic": "GET subscribe/t", "pattern": "GET subscribe/*?match=true"} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(_ *testing.T, c *cluster) {
				c.publish("t")
				s := c.sidecar(Config{})
				live := s.do(200, request, "")
				c.publish("t", "old")
				afterOld := live.expect("message old")

				c.Server.Kill()
				conf := c.Config()
				conf.DataDir = filepath.Join(filepath.Dir(conf.DataDir), "new")
				conf.InitialClusterToken = "new"
				c.Restart()
				c.publish("t", "a", "b", "c")
				live.expect("gap", "message a")
				s.do(200, request, "", "Last-Event-ID", afterOld).expect("gap", "message a")
			})
		})
	}
}

func TestLeaderEvents(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		live := s.do(200, "GET leader/e", "")
		vacant, vacancy := live.event()
		require.True(t, vacant.Vacant)
		leader := s.do(200, "POST campaign/e?release=close", "a")
		seen, id := live.event()
		require.Equal(t, fields{Event: "leader", Token: leader.next().Token, Data: "a"}, seen)

		s.do(200, "GET leader/e", "", "Last-Event-ID", vacancy).expect("leader a")
		current := s.do(200, "GET leader/e", "", "Last-Event-ID", id)
		c.Elapse(time.Second)
		leader.close()
		require.Equal(t, vacancy, current.expect("leader"))
	})
}

// eventSource requests a stream as a standard EventSource does.
func (s *sidecar) eventSource(status int, request, lastID string) *reply {
	s.t.Helper()
	return s.do(status, request, "", "Accept", "text/event-stream", "Last-Event-ID", lastID)
}

// Guarantee of agent: EventSource.
func TestEventSourceKeepsItsPositionThroughTransientErrors(t *testing.T) {
	for name, fault := range map[string]struct {
		begin func(*sidecar)
		want  problemType
	}{
		"stopping":  {func(s *sidecar) { s.Shutdown(s.t.Context()) }, errUnavailable},
		"no quorum": {func(s *sidecar) { s.cut(time.Hour) }, errUnavailable},
		"busy":      {func(s *sidecar) { s.do(200, "GET leader/other", "") }, errBusy},
	} {
		for _, request := range []string{"GET subscribe/t?max-age=1h", "GET leader/e"} {
			t.Run(name+" "+request, func(t *testing.T) {
				inCluster(t, func(t *testing.T, c *cluster) {
					_, lastID := c.sidecar(Config{}).eventSource(200, request, "").event()
					s := c.sidecar(Config{MaxRequests: 1})
					fault.begin(s)
					s.refused(fault.want, request, "", "Accept", "*/*")

					stream := s.eventSource(200, request, lastID)
					require.Equal(t, "text/event-stream", stream.Header.Get("Content-Type"))
					require.Equal(t, lastID, stream.expect(""))
					last, id := stream.event()
					require.Equal(t, "error", last.Event)
					require.Equal(t, "urn:latchkey:"+fault.want.name, last.Type)
					require.Equal(t, lastID, id)
					_, err := stream.lines.ReadByte()
					require.ErrorIs(t, err, io.EOF)
				})
			})
		}
	}
}

func TestEventSourceGetsTheStatusOfAPermanentError(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.eventSource(400, "GET subscribe/t?max-age=1h", "no id")
		s.eventSource(404, "GET subscribe/missing", "")
		c.sidecar(Config{Token: "secret"}).eventSource(401, "GET leader/e", "")
		s.Shutdown(t.Context())
		s.eventSource(503, "POST lock/a", "") // 200 would mean that it is held
	})
}

// Guarantee of agent: EventSource.
func TestSubscriberWithoutAMessageResumesFromTheLastEvent(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, next := c.sidecar(Config{}), c.sidecar(Config{})
		stream := s.eventSource(200, "GET subscribe/t?max-age=1h", "")
		s.Shutdown(t.Context())
		lastID := stream.expect("error")
		next.do(201, "POST publish/t", "meanwhile")
		next.eventSource(200, "GET subscribe/t", lastID).expect("message meanwhile")
	})
}
