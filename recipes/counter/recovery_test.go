package counter_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// site is a member that can be recovered, and a client that keeps running meanwhile.
type site struct {
	t        *testing.T
	member   *fixture.Member
	client   *client.Client
	troubles atomic.Int64
	// lost receives a value when the client's write of lostNumber is lost.
	lost chan struct{}
}

// lostNumber is a number whose first write never reaches the member.
const lostNumber = 777778

type lossyConn struct {
	net.Conn
	loseOnce *sync.Once
	lost     chan<- struct{}
}

func (c lossyConn) Write(b []byte) (int, error) {
	isLost := false
	if bytes.Contains(b, strconv.AppendInt(nil, lostNumber, 10)) {
		c.loseOnce.Do(func() { isLost = true })
	}
	if isLost {
		c.lost <- struct{}{}
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func newSite(t *testing.T) *site {
	bubble.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // a bubble's clock counts as not set
	s := &site{t: t, member: fixture.Start(t), lost: make(chan struct{}, 1)}
	var loseOnce sync.Once
	var err error
	s.client, err = client.New(client.Config{
		Endpoints: []string{"member.invalid:2379"}, Logger: slog.New(slog.DiscardHandler),
		Dialer: func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := s.member.Dial(ctx)
			return lossyConn{conn, &loseOnce, s.lost}, err
		},
		Hooks: hooks.Set{Trouble: func(hooks.Recipe, string, hooks.Result) { s.troubles.Add(1) }},
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.client.Close() })
	return s
}

func (s *site) start(force bool) {
	s.member.Config().Membership.ForceNewCluster = force
	s.member.Restart()
}

func (s *site) kill() {
	s.member.Server.Kill()
	s.member.Elapse(15 * time.Second)
}

func (s *site) snapshot() []byte {
	var b bytes.Buffer
	_, err := s.client.Snapshot(s.t.Context(), &b)
	require.NoError(s.t, err)
	return b.Bytes()
}

func (s *site) restore(snapshot []byte, bump int64) {
	s.kill()
	conf := s.member.Config()
	conf.DataDir = s.t.TempDir()
	_, err := server.Restore(server.RestoreConfig{
		SnapshotReader: bytes.NewReader(snapshot), DataDir: conf.DataDir, BumpRevision: bump,
		Name: conf.Name, AdvertisePeerURLs: conf.ListenPeerURLs,
	})
	require.NoError(s.t, err)
	s.start(false)
}

func (s *site) set(n int64) {
	_, err := s.client.Put(s.t.Context(), "ids", strconv.AppendInt(nil, n, 10))
	require.NoError(s.t, err)
}

// next returns a number of the running client's sequence.
func (s *site) next(ids *counter.Sequence) int64 {
	n, err := ids.Next(s.t.Context())
	require.NoError(s.t, err)
	return n
}

// nextOfNewProcess returns a number of a client that knows nothing of the past.
func (s *site) nextOfNewProcess() int64 {
	c := s.member.Client()
	defer func() { require.NoError(s.t, c.Close()) }()
	return s.next(counter.NewSequence(c, "ids", 1))
}

// requireJump checks that new processes continue above last without further gaps, and returns their last number.
func (s *site) requireJump(last int64) int64 {
	first := s.nextOfNewProcess()
	require.Greater(s.t, first, last+1)
	require.Equal(s.t, first+1, s.nextOfNewProcess())
	return first + 1
}

// Guarantee of docs/guarantees.md: Counters and sequences.
func TestSequenceAfterARecovery(t *testing.T) {
	for name, run := range map[string]func(*testing.T, *site){
		"a reservation in flight": func(t *testing.T, s *site) {
			s.set(lostNumber - 2)
			ids := counter.NewSequence(s.client, "ids", 1)
			s.next(ids)
			snapshot := s.snapshot()
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour) // so that the request outlasts the restore
			defer cancel()
			done := make(chan error, 1)
			go func() {
				_, err := ids.Next(ctx)
				done <- err
			}()
			<-s.lost
			s.restore(snapshot, 0)
			require.NoError(t, <-done)
		},
		"any order of snapshots": func(_ *testing.T, s *site) {
			s.nextOfNewProcess()
			older := s.snapshot()
			last := s.nextOfNewProcess()
			s.restore(older, 0)
			s.requireJump(last)
			newer := s.snapshot()
			last = s.nextOfNewProcess()
			for _, snapshot := range [][]byte{newer, newer, older, newer} {
				s.restore(snapshot, 0)
				last = s.requireJump(last)
			}
		},
		"numbers above the revision": func(_ *testing.T, s *site) {
			s.set(1 << 60)
			snapshot := s.snapshot()
			last := s.nextOfNewProcess()
			for range 2 {
				s.restore(snapshot, 0)
				last = s.requireJump(last)
			}
		},
		"created in a restored cluster, which restarts and is forced": func(t *testing.T, s *site) {
			s.restore(s.snapshot(), 0)
			require.EqualValues(t, 1, s.nextOfNewProcess())
			s.kill()
			s.start(false)
			require.EqualValues(t, 2, s.nextOfNewProcess())
			s.kill()
			s.start(true)
			s.requireJump(2)
		},
		"set by an operator": func(t *testing.T, s *site) {
			s.nextOfNewProcess()
			s.restore(s.snapshot(), 0)
			s.set(5000)
			require.EqualValues(t, 5001, s.nextOfNewProcess())
		},
	} {
		t.Run(name, func(t *testing.T) { bubble.Test(t, func(t *testing.T) { run(t, newSite(t)) }) })
	}
}

func TestRunningSequenceAfterARecovery(t *testing.T) {
	for name, c := range map[string]struct {
		before, after int // how many numbers it issues before and after the snapshot
		bump          int64
	}{
		"its last block is in the snapshot": {before: 1},
		"its key is not in the snapshot":    {after: 1},
		"without the clock, it only warns":  {before: 1, after: 1, bump: 1000},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newSite(t)
				ids := counter.NewSequence(s.client, "ids", 1)
				for range c.before {
					s.next(ids)
				}
				snapshot := s.snapshot()
				for range c.after {
					s.next(ids)
				}
				last := s.nextOfNewProcess()
				s.restore(snapshot, c.bump)
				first := s.next(ids)
				require.Equal(t, c.bump == 0, first > last, "%d after %d", first, last)
				require.Equal(t, first+1, s.next(ids))
				require.EqualValues(t, 1, s.troubles.Load())
			})
		})
	}
}
