package agent

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// holds has a request for each kind of hold. eachHold gives the queue and the topic one piece of work.
var holds = map[string]string{
	"lock": "POST lock/a/b?", "campaign": "POST campaign/e/f?", "job": "POST take/q/r2?", "message": "POST consume/t/u?group=g&",
}

// eachHold calls f with a hold at one agent, whose first line has been read, and the same request waiting at another.
func eachHold(t *testing.T, f func(t *testing.T, h contest)) { eachHoldWith(t, "", f) }

// eachHoldWith adds parameters, each of which ends with "&", to the requests.
func eachHoldWith(t *testing.T, params string, f func(t *testing.T, h contest)) {
	all := slices.Sorted(maps.Keys(holds))
	for _, kind := range testrun.Size([]string{"lock", "job"}, all, all) {
		request := holds[kind] + params
		t.Run(kind, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				h := contest{cluster: c, kind: kind, request: request, agent: c.sidecar(Config{}), other: c.sidecar(Config{})}
				h.backlog = make(chan int, 1)
				h.agent.backlog = h.takeBacklog
				h.agent.do(201, "POST enqueue/q/r2", "work")
				h.agent.do(201, "POST publish/t/u?max-age=1h", "work")
				h.holder = h.agent.do(200, request, "")
				h.first = h.holder.next()
				h.waiter = h.other.waiter(request)
				f(t, h)
			})
		})
	}
}

type contest struct {
	*cluster
	kind, request string
	agent, other  *sidecar
	holder        *reply
	first         fields
	waiter        <-chan *reply
	backlog       chan int // of the holder's connection; unknown while empty
}

// takeBacklog returns the backlog, to which each line adds unless it is 0.
func (h contest) takeBacklog(*http.Request) (int, bool) {
	select {
	case n := <-h.backlog:
		h.backlog <- n + min(n, 1)
		return n, true
	default:
		return 0, false
	}
}

func (h contest) setBacklog(n int) {
	synctest.Wait()
	select {
	case <-h.backlog:
	default:
	}
	h.backlog <- n
}

// succession returns the waiter's first line, which has the same work or a larger token.
func (h contest) succession() fields {
	h.t.Helper()
	next := await(h.t, h.waiter, 200).next()
	if require.Equal(h.t, h.first.ID, next.ID); next.ID == "" {
		require.Greater(h.t, next.Token, h.first.Token)
	}
	return next
}

// eachSafeHold is eachHold with both spellings of the default.
func eachSafeHold(t *testing.T, f func(t *testing.T, h contest)) {
	t.Run("default", func(t *testing.T) { eachHold(t, f) })
	t.Run("explicit", func(t *testing.T) { eachHoldWith(t, "release=explicit&", f) })
}

func TestHoldWithReleaseCloseEndsWithItsRequest(t *testing.T) {
	eachHoldWith(t, "release=close&", func(t *testing.T, h contest) {
		h.holder.holdFor(45 * time.Second)
		require.Empty(t, h.waiter)
		closed := time.Now()
		h.holder.close()
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 2, next.Attempt)
			h.agent.refused(errLost, "POST complete/"+h.first.Receipt, "")
		}
		require.Less(t, time.Since(closed), 2*time.Second)
	})
}

func TestCallersOfOneAgentExcludeEachOther(t *testing.T) {
	eachHold(t, func(_ *testing.T, h contest) {
		if h.first.ID != "" {
			h.agent.do(204, h.request+"wait=3s", "")
			return
		}
		h.agent.refused(errHeld, h.request+"wait=3s", "")
	})
}

func TestShortWaitGetsWhatIsFree(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		near := c.sidecar(Config{})
		near.do(201, "POST enqueue/q/r2", "work")
		near.do(201, "POST publish/t/u?max-age=1h", "work")
		slow := grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, req, res any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			c.Elapse(20 * time.Millisecond)
			return invoke(ctx, method, req, res, cc, opts...)
		})
		for _, request := range holds {
			far := c.sidecarWith(client.Config{DialOptions: []grpc.DialOption{slow}}, Config{})
			far.do(200, request+"wait=10ms", "").close()
		}
	})
}

// The client reports an outage only after some seconds, and a wait may be shorter.
func TestWaitThatEndsEarlyInAnOutage(t *testing.T) {
	for kind, request := range holds {
		for outage, status := range map[time.Duration]int{time.Minute: 503, 1200 * time.Millisecond: 200} {
			t.Run(kind+" "+outage.String(), func(t *testing.T) {
				inCluster(t, func(t *testing.T, c *cluster) {
					s := c.sidecar(Config{})
					s.do(201, "POST enqueue/q/r2", "work")
					s.do(201, "POST publish/t/u?max-age=1h", "work")
					s.cut(outage)
					began := time.Now()
					s.do(status, request+"wait=1s", "")
					require.LessOrEqual(t, time.Since(began), time.Second+s.client.RequestTimeout())
				})
			})
		}
	}
}

// The agent's session outlives its workers, so a key that one could not delete would keep its share of the work.
func TestHoldMovesOnAfterAPermissionWasRevokedAndGranted(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		root, _ := c.ClientWith(client.Config{Username: "root", Password: "secret"})
		grant := func() error { return root.GrantPermission(ctx, "ann", client.ReadWrite, "", client.Prefix()) }
		require.NoError(t, errors.Join(
			root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.AddUser(ctx, "ann", "pw"), root.AddRole(ctx, "ann"),
			grant(), root.GrantRole(ctx, "ann", "ann"), root.EnableAuth(ctx)))
		s := c.sidecarWith(client.Config{Username: "ann", Password: "pw"}, Config{})
		s.do(201, "POST enqueue/q/r2", "work")
		s.do(201, "POST publish/t/u?max-age=1h", "work")
		var holders []*reply
		for _, request := range holds {
			holders = append(holders, s.do(200, request, ""))
		}
		require.NoError(t, root.RevokePermission(ctx, "ann", "", client.Prefix()))
		for _, holder := range holders {
			holder.close()
		}
		c.Elapse(3 * time.Second) // the workers leave, and the session survives
		require.NoError(t, grant())
		for kind, request := range holds {
			r := <-s.start(ctx, request+"wait=30s", "")
			assert.Equal(t, 200, r.StatusCode, kind)
			r.close()
		}
	})
}

// Guarantee of agent: Stop time through the agent.
func TestCutOffAgentTellsItsHolderFirst(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		h.agent.cut(25 * time.Second)
		line := h.first
		var promised int64
		for ; line.Event == eventHeld; line = h.holder.next() {
			promised = max(promised, line.Until)
		}
		require.Equal(t, eventLost, line.Event)
		require.NotEmpty(t, line.Cause)
		require.Empty(t, h.waiter)
		require.LessOrEqual(t, promised, time.Now().UnixMilli(), "a line has promised more than the lease had")
		h.succession()
		h.agent.refused(errLost, "POST complete/"+h.first.Receipt, "")
		h.agent.refused(errLost, "POST release/"+h.first.Receipt, "")
		h.agent.refused(errUnavailable, h.request+"wait=3s", "")
		h.Elapse(25 * time.Second)
		h.agent.do(200, "POST lock/again", "")
	})
}

func TestCallerThatStopsReadingLosesItsHold(t *testing.T) {
	eachHold(t, func(_ *testing.T, h contest) {
		h.Elapse(100 * time.Second) // the connection buffers 4 KiB
		h.succession()
	})
}

// Guarantee of agent: Releases.
func TestUnreadLinesEndAHoldBeforeTheBuffersAreFull(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		h.setBacklog(1)
		h.holder.holdFor(unreadMax / 2)
		h.setBacklog(0) // a caller that catches up keeps its hold
		h.holder.holdFor(2 * unreadMax)
		require.Empty(t, h.waiter)

		h.setBacklog(1)
		stopped := time.Now()
		line := h.holder.next()
		for ; line.Event == eventHeld; line = h.holder.next() {
			require.LessOrEqual(t, line.Until, stopped.Add(unreadMax).UnixMilli())
		}
		require.Equal(t, errUnread.Error(), line.Cause)
		require.InDelta(t, unreadMax, time.Since(stopped), float64(time.Millisecond))
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 2, next.Attempt)
		}
	})
}

func TestPaddingFillsBuffersThatTheAgentCannotSee(t *testing.T) {
	eachSafeHold(t, func(t *testing.T, h contest) {
		h.holder.holdFor(2 * unreadMax)
		stopped := time.Now()
		h.succession()
		require.Less(t, time.Since(stopped), unreadMax)
	})
}

// Guarantee of agent: Releases.
func TestReleaseRespondsOnceItIsStored(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		h.agent.cut(2 * time.Second)
		began := time.Now()
		h.agent.do(204, "POST release/"+h.first.Receipt, "")
		if h.first.ID == "" { // work goes back to its worker without a write
			require.GreaterOrEqual(t, time.Since(began), 2*time.Second)
		}
		require.Equal(t, eventReleased, h.holder.last().Event)
		h.agent.do(204, "POST release/"+h.first.Receipt, "")
		h.agent.refused(errConflict, "POST complete/"+h.first.Receipt, "")
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 1, next.Attempt)
		}
	})
}

func TestReleasedLockIsFreeAndBrokenOneIsLost(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		agents := []*sidecar{c.sidecar(Config{}), c.sidecar(Config{})}
		for i := range 8 {
			s := agents[i/2%2]
			s.do(204, "POST release/"+s.do(200, "POST lock/a?wait=0", "").next().Receipt, "")
		}
		s := agents[0]
		receipt := s.do(200, "POST lock/a", "").next().Receipt
		_, err := c.c.Delete(t.Context(), "a/", client.Prefix())
		require.NoError(t, err)
		require.Contains(t, s.refused(errLost, "POST release/"+receipt, "").Detail, "deleted")

		receipt = s.do(200, "POST lock/a", "").next().Receipt
		s.cut(time.Hour)
		require.Contains(t, []int{410, 504}, (<-s.start(t.Context(), "POST release/"+receipt, "")).StatusCode)
	})
}

// Guarantee of agent: Releases.
func TestHoldOutlastsItsConnection(t *testing.T) {
	eachSafeHold(t, func(t *testing.T, h contest) {
		h.holder.holdFor(3 * time.Second)
		free := time.UnixMilli(h.holder.next().Until).Add(h.agent.stopTime())
		h.holder.close()
		h.Elapse(time.Until(free) - time.Millisecond)
		require.Empty(t, h.waiter)
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 2, next.Attempt)
		}
		require.Less(t, time.Since(free), 2*time.Second)
		h.agent.refused(errLost, "POST release/"+h.first.Receipt, "")
	})
}

func TestHoldIsReleasedWithoutItsConnection(t *testing.T) {
	eachSafeHold(t, func(t *testing.T, h contest) {
		h.holder.close()
		h.agent.do(204, "POST release/"+h.first.Receipt, "")
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 1, next.Attempt)
		}
		require.Less(t, time.Now().UnixMilli(), h.first.Until)
	})
}

// Guarantee of agent: Releases.
func TestWorkIsCompletedWithoutItsConnection(t *testing.T) {
	eachWork(t, func(_ *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "")
		holder := s.do(200, k.take, "")
		first := holder.next()
		holder.close()
		c.Elapse(time.Until(time.UnixMilli(first.Until)))
		s.do(204, "POST complete/"+first.Receipt, "")
		s.do(204, k.take+"wait=30s", "")
	})
}

// breakingWriter passes on the first part of a response, and reports that the connection broke meanwhile.
type breakingWriter struct{ *httptest.ResponseRecorder }

func (breakingWriter) FlushError() error { return syscall.EPIPE }

func TestGrantThatMayHaveArrivedIsKept(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST enqueue/q/r2", "work")
		s.do(201, "POST publish/t/u?max-age=1h", "work")
		for kind, request := range holds {
			method, path, _ := strings.Cut(request, " ")
			req := httptest.NewRequestWithContext(t.Context(), method, "http://localhost/v1/"+path, nil)
			req.RemoteAddr = "127.0.0.1:1"
			w := breakingWriter{httptest.NewRecorder()}
			s.ServeHTTP(w, req)
			var first fields
			require.NoError(t, json.Unmarshal(w.Body.Bytes(), &first))
			s.do(200, request, "")
			require.GreaterOrEqual(t, time.Now().UnixMilli(), first.Until+s.stopTime().Milliseconds(), kind)
		}
	})
}

func TestShutdownEndsHoldsAtItsDeadline(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		waiter := h.agent.waiter(h.request)
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		began, stopped := time.Now(), make(chan struct{})
		go func() {
			defer close(stopped)
			h.agent.Shutdown(ctx)
		}()
		await(t, waiter, 503)
		h.agent.refused(errUnavailable, h.request, "")
		line := h.holder.next()
		for ; line.Event == eventHeld; line = h.holder.next() {
			require.Contains(t, line.Stopping, "shutting down")
			require.LessOrEqual(t, line.Until, began.Add(15*time.Second).UnixMilli())
			require.Empty(t, h.waiter)
		}
		require.Contains(t, line.Cause, "shutting down")
		if h.kind == "campaign" {
			require.InDelta(t, h.first.Until, time.Now().UnixMilli(), 1)
		} else {
			require.InDelta(t, 15*time.Second, time.Since(began), float64(time.Millisecond))
		}
		<-stopped
		if next := h.succession(); next.ID != "" {
			require.Equal(t, 1, next.Attempt)
		}
	})
}

func TestShutdownLetsCallersFinish(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		stopped := make(chan time.Time)
		go func() {
			h.agent.Shutdown(t.Context())
			stopped <- time.Now()
		}()
		h.holder.holdFor(3 * time.Second)
		h.agent.do(201, "POST enqueue/follow-up", "")
		h.agent.do(204, "POST complete/"+h.first.Receipt, "")
		done := time.Now()
		h.holder.close()
		require.Less(t, (<-stopped).Sub(done), time.Second)
	})
}

func TestServerShutdownDoesNotWaitForHolds(t *testing.T) {
	eachHold(t, func(t *testing.T, h contest) {
		events := h.agent.do(200, "GET subscribe/t/u", "")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		require.NoError(t, h.agent.server.Shutdown(ctx))
		require.Equal(t, eventLost, h.holder.last().Event)
		events.event()
		last, _ := events.event()
		require.Equal(t, "urn:latchkey:unavailable", last.Type)
		h.succession()
	})
}

func TestLockIsTheRecipesLock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		held, err := lock.New(c.c, "/etc/a b").Acquire(t.Context())
		require.NoError(t, err)
		s.refused(errHeld, "POST lock//etc/a%20b?wait=0", "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Nil(t, <-s.start(ctx, "POST lock/%2Fetc%2Fa%20b", "a body that hides the end of the connection"))
		c.Elapse(time.Second)
		keys, err := c.c.Get(t.Context(), "/etc/a b/", client.Prefix())
		require.NoError(t, err)
		require.Len(t, keys.KVs, 1, "a waiter that has gone keeps no place")
		require.NoError(t, held.Release(t.Context()))

		holder := s.do(200, "POST lock//etc/a%20b?wait=0", "")
		require.Greater(t, holder.next().Token, int64(held.Token()))
		_, err = c.c.Delete(t.Context(), "/etc/a b/", client.Prefix())
		require.NoError(t, err)
		require.Contains(t, holder.last().Cause, "deleted")
	})
}

func TestLeaderStepsDownWhenItsPromiseEnds(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		leader := s.do(200, "POST campaign/e", "10.0.0.1:80")
		first := leader.next()
		e := election.New[string](c.c, "e")
		seen, err := e.Leader(t.Context())
		require.NoError(t, err)
		require.Equal(t, "10.0.0.1:80", seen.Value)
		require.EqualValues(t, first.Token, seen.Term)

		require.NoError(t, e.RequestStepDown(t.Context(), "maintenance"))
		require.Contains(t, leader.next().Stopping, "maintenance")
		require.Contains(t, leader.last().Cause, "maintenance")
		require.InDelta(t, first.Until+s.stopTime().Milliseconds(), time.Now().UnixMilli(), 1)
		_, err = e.Leader(t.Context())
		require.ErrorIs(t, err, election.ErrNoLeader)
	})
}

func TestLeaderHandsOverToTheRequestedCandidate(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		leader := c.sidecar(Config{}).do(200, "POST campaign/e", "")
		leader.next()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, id := range []string{"skipped", "named"} {
			session, err := c.c.NewSession(ctx)
			require.NoError(t, err)
			e := election.New[string](c.c, "e", election.WithSession(session), election.WithIdentity(id))
			go func() { _, _ = e.Campaign(ctx, id) }() // Leader shows the result
			c.Elapse(time.Second)
		}
		e := election.New[string](c.c, "e")
		require.NoError(t, e.RequestHandOver(ctx, "named", "maintenance"))
		seen, err := e.Leader(ctx)
		require.NoError(t, err)
		require.Equal(t, "named", seen.ID)
	})
}
