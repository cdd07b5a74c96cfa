package agent

import (
	"cmp"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// blockedCaller is a holder whose lines the agent sees as unread until backlog is reset.
type blockedCaller struct {
	*reply
	backlog atomic.Int64
	receipt string
}

// block takes a hold, and returns when its lines have paused or ended.
func (s *sidecar) block(request string) (*blockedCaller, fields) {
	b := new(blockedCaller)
	s.backlog = func(*http.Request) (int, bool) { return int(b.backlog.Load()), true }
	b.reply = s.do(200, request+"release=explicit", "", "Latchkey-May-Block", "true")
	for range 2 * unreadLinesMax {
		line := b.next()
		b.backlog.Add(1)
		if line.Receipt != "" {
			b.receipt = line.Receipt
		}
		if line.Paused || line.Event != eventHeld {
			return b, line
		}
	}
	require.FailNow(s.t, "the lines would fill the connection's buffers")
	return nil, fields{}
}

func TestBlockedCallerKeepsItsWork(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "")
		caller, _ := s.block(k.take)
		waiter := c.sidecar(Config{}).waiter(k.take)
		c.Elapse(2 * time.Minute)
		caller.backlog.Store(0)
		require.Greater(t, caller.next().Until, time.Now().UnixMilli())
		s.do(204, "POST complete/"+caller.receipt, "")
		require.Empty(t, waiter)
	})
}

func TestWorkThatWasNeverReadGoesBack(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		var backlog atomic.Int64
		s.backlog = func(*http.Request) (int, bool) { return int(backlog.Add(1000)), true }
		s.do(201, k.add, "")
		caller := s.do(200, k.take+"release=explicit", "", "Latchkey-May-Block", "true")
		began := time.Now()
		require.Equal(t, errUnread.Error(), caller.last().Cause)
		require.InDelta(t, unreadMax, time.Since(began), float64(time.Second))
		require.Equal(t, 1, c.sidecar(Config{}).do(200, k.take, "").next().Attempt)
	})
}

func TestFirstLineCountsAsRead(t *testing.T) {
	for name, c := range map[string]struct {
		sent, backlog int
		known, want   bool
	}{
		"read":                         {300, 0, true, true},
		"unread":                       {300, 500, true, false},
		"all but the end of its chunk": {500_000, 768, true, true},
		"unread with a full buffer":    {500_000, 64 << 10, true, false},
		"unknown":                      {300, 0, false, true},
	} {
		var r reading
		r.wrote(c.sent)
		r.observe(c.backlog, c.known)
		require.Equal(t, c.want, r.began, name)
	}
}

func TestBlockedCallerIsLoggedOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, log := c.loggingSidecar(Config{})
		s.do(201, "POST enqueue/q", "")
		s.block("POST take/q?")
		c.Elapse(2 * time.Minute)
		require.Equal(t, 1, countLogged(log, "blocked or suspended"))
	})
}

func TestBlockedCallerLosesItsLock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		_, last := c.sidecar(Config{}).block("POST lock/a?")
		require.Equal(t, errUnread.Error(), last.Cause)
	})
}

// Guarantee of agent: Blocked runtimes.
func TestBlockedCallerIsBounded(t *testing.T) {
	all := []time.Duration{0, 2 * time.Minute, blockedMax + time.Minute}
	for _, timeout := range testrun.Size([]time.Duration{2 * time.Minute}, all, all) {
		t.Run(timeout.String(), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				_, err := c.queue("q").Enqueue(t.Context(), nil, queue.Timeout(timeout))
				require.NoError(t, err)
				began := time.Now()
				s := c.sidecar(Config{})
				caller, _ := s.block("POST take/q?")
				require.Equal(t, eventLost, caller.next().Event)
				require.InDelta(t, cmp.Or(timeout, blockedMax), time.Since(began), float64(time.Second))
				require.Equal(t, 2, s.do(200, "POST take/q", "").next().Attempt)
			})
		})
	}
}
