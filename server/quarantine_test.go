package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// requireHealthy checks what the alarms make of a member's readiness, health and status.
func requireHealthy(ctx context.Context, t *testing.T, m *server, want bool) {
	t.Helper()
	for _, path := range []string{"/readyz/data_corruption", "/health?serializable=true"} {
		code, body := httpGet(t, ctx, m, path)
		require.Equal(t, want, code == http.StatusOK, "%s: %s", path, body)
	}
	status, err := rpc.NewMaintenance(m.backend, m.member, nil, nil, m.log).Status(ctx, nil)
	require.NoError(t, err)
	require.Equal(t, want, !bytes.Contains(fmt.Append(nil, status.Errors), []byte("CORRUPT")), status.Errors)
}

// until returns once a condition holds that nothing signals.
func until(ctx context.Context, t *testing.T, what string, holds func() bool) {
	t.Helper()
	for !holds() {
		require.True(t, backoff.Sleep(ctx, 5*time.Millisecond), "timed out before %s", what)
	}
}

const needle = "a value that the disk will change"

// corruptCheckpoint changes one byte of the value needle in the checkpoint of a running member.
func corruptCheckpoint(ctx context.Context, t *testing.T, m *server) {
	t.Helper()
	require.NoError(t, putOn(ctx, m, "needle", needle))
	require.NoError(t, putOn(ctx, m, "filler", string(make([]byte, 100<<10)))) // so that later saves write other pages
	require.NoError(t, m.checkpointer.Save(ctx))
	path := filepath.Join(m.cfg.DataDir, "member", "snap", "db")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	for at := range content {
		if bytes.HasPrefix(content[at:], []byte(needle)) {
			_, err = f.WriteAt([]byte("A"), int64(at))
			require.NoError(t, err)
		}
	}
	require.NoError(t, f.Close())
}

func soleMember(ctx context.Context, t *testing.T, cfg Config) *server {
	t.Helper()
	m := startQuiet(ctx, t, cfg)
	<-m.Ready()
	return m
}

// addLearner starts a learner of the cluster of m, and returns once it has joined.
func addLearner(ctx context.Context, t *testing.T, m *server, change func(*Config)) *server {
	t.Helper()
	sockets := NewSockets(t)
	url := "http://" + sockets.Peer.Addr().String()
	cfg := Config{
		Name: "learner", DataDir: t.TempDir(), InitialCluster: m.Cluster() + ",learner=" + url, InitialClusterState: "existing",
		Sockets: sockets,
	}
	change(&cfg)
	_, _, err := m.cluster.AddMember(ctx, []string{url}, true)
	require.NoError(t, err)
	learner := startQuiet(ctx, t, cfg)
	select {
	case <-learner.Ready():
	case <-learner.Done():
		t.Fatal(learner.Err())
	case <-ctx.Done():
		t.Fatal("the learner does not join")
	}
	return learner
}

func TestLeaderWithCorruptCheckpointStepsDown(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		members := threeMembers(t, quickChecks(50*time.Millisecond), func(_ int, cfg *Config) {
			cfg.Membership.LooseReconfigCheck, cfg.ElectionTimeout = true, time.Second // the leader stays unless it steps down
		})
		at := leaderOf(t, members)
		bad, good := members[at], members[(at+1)%3]
		corruptCheckpoint(ctx, t, bad)
		learner := addLearner(ctx, t, bad, func(*Config) {})
		require.Equal(t, needle, string(learner.store.View().Get("needle").Value))

		// It hands back a leadership that it is given, and comparisons do not clear its alarm.
		term := good.node.Term()
		_ = members[leaderOf(t, members)].cluster.MoveLeader(ctx, bad.ID()) // it may not see the short term
		until(ctx, t, "it stepped down again", func() bool { return bad.node.Term() >= term+2 && bad.HasLeader() && !bad.node.Leading() })
		members[leaderOf(t, members)].checker.CompareHashes(ctx)
		require.NoError(t, putOn(ctx, bad, "later", "v"))
		require.NoError(t, good.node.Confirm(ctx))
		require.Equal(t, []state.Alarm{{Type: pb.AlarmType_CORRUPT, Member: bad.ID(), Raised: true}}, good.alarms.List())
		requireHealthy(ctx, t, bad, false)
		requireHealthy(ctx, t, good, true)

		_, err := good.cluster.RemoveMember(ctx, bad.ID())
		require.NoError(t, err)
		until(ctx, t, "the alarm ended", func() bool { return len(good.alarms.List()) == 0 })
	})
}

// The only member's memory is the only intact copy of the data.
func TestSoleMemberWithCorruptCheckpointServesOn(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		m := soleMember(ctx, t, Config{DataDir: t.TempDir(), Checks: Checks{every: 20 * time.Millisecond}})
		corruptCheckpoint(ctx, t, m)
		_, err := m.checkpointer.Snapshot(ctx)
		require.ErrorIs(t, err, checkpoint.ErrDamaged)
		until(ctx, t, "the alarm was raised", m.checker.Alarmed)
		requireHealthy(ctx, t, m, false)

		_, err = m.backend.Propose(ctx, m.alarms.List()[0].Clear())
		require.NoError(t, err)
		until(ctx, t, "the alarm was raised again", m.checker.Alarmed)
		require.NoError(t, putOn(ctx, m, "later", "v"))
		require.Equal(t, needle, string(m.store.View().Get("needle").Value))
	})
}

// Earlier releases send their checkpoint unverified.
func TestReceiverDiscardsABadTransfer(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		members := threeMembers(t)
		at := leaderOf(t, members)
		leader, follower := members[at], members[(at+1)%3]
		require.NoError(t, putOn(ctx, leader, "needle", needle))
		require.NoError(t, leader.checkpointer.Save(ctx))
		message := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(leader.ID()), To: new(follower.ID()), Term: new(leader.node.Term())}
		leader.dir.Guard.Sign([]*raftpb.Message{message})
		snapshot, err := leader.openSnapshot(message)
		require.NoError(t, err)
		var intact bytes.Buffer
		_, err = snapshot.WriteTo(&intact)
		require.NoError(t, err)
		require.NoError(t, snapshot.Close())

		*message.Snapshot.Metadata.Index += 1000 // raft would install it
		for _, content := range [][]byte{bytes.ReplaceAll(intact.Bytes(), []byte(needle), bytes.ToUpper([]byte(needle))), intact.Bytes()} {
			require.ErrorIs(t, peerHandler{follower}.Snapshot(leader.ID(), message, bytes.NewReader(content)), ErrDamagedSnapshot)
		}
		require.NoError(t, putOn(ctx, follower, "later", "v"))
		left, err := os.ReadDir(filepath.Join(follower.cfg.DataDir, "member", "snap", "received"))
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

func TestAlarmsThatNoComparisonCanClear(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		PassRevisionEpoch(t)
		ctx := boundedContext(t)
		cfg := Config{DataDir: t.TempDir(), Checks: Checks{every: 20 * time.Millisecond}}
		m := soleMember(ctx, t, cfg)
		raise := func(member uint64) {
			_, err := m.backend.Propose(ctx, state.Alarm{Type: pb.AlarmType_CORRUPT, Member: member}.Raise())
			require.NoError(t, err)
		}
		require.NoError(t, putOn(ctx, m, "k", "v"))
		raise(0)
		raise(m.ID())
		raise(0xdead) // reported just after its removal, or restored by an earlier release
		until(ctx, t, "only the cluster's alarm was left", func() bool { return len(m.alarms.List()) == 1 })
		require.ErrorIs(t, putOn(ctx, m, "k", "v"), state.ErrCorrupt)

		require.NoError(t, m.Stop(ctx))
		cfg.Membership.ForceNewCluster = true
		m = soleMember(ctx, t, cfg)
		require.Empty(t, m.alarms.List())
		requireHealthy(ctx, t, m, true)
	})
}

func connectTo(t *testing.T, m *server) *grpc.ClientConn {
	return Connect(t, m.listeners.client[0].Addr().String(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
}

func httpGet(t *testing.T, ctx context.Context, m *server, path string) (code int, body string) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.listeners.client[0].Addr().String()+path, nil)
	require.NoError(t, err)
	resp, err := HTTPClient().Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, string(text)
}

func boundedContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}
