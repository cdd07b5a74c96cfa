//go:build integration

package server

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// These tests need real time: goroutines wait on a mutex behind the stalled one, which stops a bubble's clock.

// stallingDisk is a member's disk whose syncs a test can hold up, any number of times.
type stallingDisk struct {
	gate    sync.RWMutex
	stalled atomic.Bool
}

func (d *stallingDisk) stall() {
	d.gate.Lock()
	d.stalled.Store(true)
}

func (d *stallingDisk) resume() {
	if d.stalled.Swap(false) {
		d.gate.Unlock()
	}
}

// stallingMembers starts three members. They hand over after slowDisk, and their election
// timeout is long enough for a loaded machine.
func stallingMembers(t *testing.T, slowDisk time.Duration, change ...func(int, *Config)) ([]*server, []*stallingDisk) {
	disks := []*stallingDisk{{}, {}, {}}
	members := threeMembers(t, func(i int, cfg *Config) {
		cfg.ElectionTimeout, cfg.Checks.slowDisk = 500*time.Millisecond, slowDisk
		cfg.Checks.every = time.Hour // a scrub would leave a view behind
		for _, f := range change {
			f(i, cfg)
		}
		cfg.files = syncFiles{disk.OS(), func() error {
			disks[i].gate.RLock()
			defer disks[i].gate.RUnlock()
			return nil
		}}
	})
	for _, d := range disks {
		t.Cleanup(d.resume)
	}
	return members, disks
}

// A leader whose disk stalls, and that cannot hand over, renews leases for longer than
// their TTL and serves everything else that needs no disk, also on the connection whose
// write is stuck.
//
// Guarantee of client: Slow members.
func TestStalledLeaderRenewsLeases(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	members, disks := stallingMembers(t, time.Hour)
	at := leaderOf(t, members)
	leader, follower := members[at], members[(at+1)%3]
	const ttl = 2
	grantMany(t, ctx, leader, 1, ttl)
	conn := connectTo(t, leader)
	kv := pb.NewKVClient(conn)
	disks[at].stall()
	short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	_, err := kv.Put(short, &pb.PutRequest{Key: []byte("stuck")})
	require.Error(t, err)
	require.NoError(t, putOn(ctx, follower, "committed", "without the leader's disk"))

	for began := time.Now(); time.Since(began) < (ttl+1)*time.Second; {
		for _, m := range []*server{leader, follower} {
			got, err := m.lessor.Renew(ctx, 1)
			require.NoError(t, err)
			require.EqualValues(t, ttl, got)
		}
	}
	view, err := follower.backend.Read(ctx)
	require.NoError(t, err)
	require.NotNil(t, view.Get("lease/000000"))
	_, err = kv.Range(ctx, &pb.RangeRequest{Key: []byte("stuck"), Serializable: true})
	require.NoError(t, err)
	_, err = pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	require.NoError(t, err)
	code, _ := httpGet(t, ctx, leader, "/metrics")
	require.Equal(t, http.StatusOK, code)

	// A lease whose grant the leader has not applied is not reported as gone.
	_, err = follower.backend.Propose(ctx, state.Command{Kind: state.KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: 2, TTL: 60}})
	require.NoError(t, err)
	time.AfterFunc(300*time.Millisecond, disks[at].resume) // longer than a renewal usually waits for the applier
	got, err := follower.lessor.Renew(ctx, 2)
	require.NoError(t, err)
	require.EqualValues(t, 60, got)
}

// While the applier holds the store's lock, reads wait on goroutines of their own:
// renewals on the same connection, the raft loop and the metrics go on.
//
// Guarantee of client: Slow members.
func TestLongApplyBlocksNoReader(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	members, _ := stallingMembers(t, time.Hour)
	at := leaderOf(t, members)
	leader := members[at]
	grantMany(t, ctx, leader, 1, 60)
	conn := connectTo(t, leader)
	renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	require.NoError(t, err)

	leader.store.With(func(*state.Machine) {
		_, cached := leader.store.TryView()
		require.False(t, cached)
		for _, serializable := range []bool{true, false} {
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			_, err := pb.NewKVClient(conn).Range(short, &pb.RangeRequest{Key: []byte("k"), Serializable: serializable})
			cancel()
			require.Error(t, err)
		}
		require.NoError(t, putOn(ctx, members[(at+1)%3], "k", "v"))
		require.NoError(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		renewed, err := renewals.Recv()
		require.NoError(t, err)
		require.EqualValues(t, 60, renewed.TTL)
		code, _ := httpGet(t, ctx, leader, "/metrics")
		require.Equal(t, http.StatusOK, code)
	})
}

func TestEveryStallIsHandedOver(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	members, disks := stallingMembers(t, 200*time.Millisecond)
	at := leaderOf(t, members)
	slow, other := members[at], members[(at+1)%3]
	for range 2 {
		require.NoError(t, putOn(ctx, slow, "k", "caught up"))
		for _, m := range members {
			if m != slow && m.node.Leading() {
				require.NoError(t, m.cluster.MoveLeader(ctx, slow.ID()))
			}
		}
		require.NoError(t, putOn(ctx, slow, "k", "leading"))
		changed := slow.node.Tenure().Done()
		disks[at].stall()
		require.NoError(t, putOn(ctx, other, "k", "stalled"))
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatal("the stalled member still leads")
		}
		require.NoError(t, putOn(ctx, other, "k", "handed over"))
		disks[at].resume()
	}
}

// With both followers' disks stalled, heartbeats and reads work and writes do not.
func TestHealthNeedsCommits(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	var clock skewedClock
	members, disks := stallingMembers(t, time.Hour, clock.install)
	at := leaderOf(t, members)
	leader := members[at]
	require.NoError(t, putOn(ctx, leader, "k", "v"))
	status := func(path string) int {
		clock.skip(time.Minute) // as on an idle cluster
		code, _ := httpGet(t, ctx, leader, path)
		return code
	}
	require.Equal(t, http.StatusOK, status("/health"))
	disks[(at+1)%3].stall()
	disks[(at+2)%3].stall()
	require.Equal(t, http.StatusServiceUnavailable, status("/health"))
	require.Equal(t, http.StatusServiceUnavailable, status("/readyz"))
	require.Equal(t, http.StatusOK, status("/livez"))
	disks[(at+1)%3].resume()
	require.Equal(t, http.StatusOK, status("/readyz"))
}

// slowFiles is the operating system's file system until stall is set: then a
// sync waits until resume is closed.
type slowFiles struct {
	syncFiles
	stall  *atomic.Bool
	resume chan struct{}
}

func newSlowFiles() slowFiles {
	f := slowFiles{stall: new(atomic.Bool), resume: make(chan struct{})}
	f.syncFiles = syncFiles{disk.OS(), func() error {
		if f.stall.Load() {
			<-f.resume
		}
		return nil
	}}
	return f
}

// A leader whose disk does not answer hands over, so that others decide; it ends
// when the disk does not answer for long, and says so. What was acknowledged is
// with the others.
func TestStalledDisk(t *testing.T) {
	t.Parallel() // it mostly waits
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	files := []slowFiles{newSlowFiles(), newSlowFiles(), newSlowFiles()}
	members := threeMembers(t, func(i int, cfg *Config) {
		cfg.files = files[i]
		cfg.Checks.StallTimeout, cfg.Checks.slowDisk = 3*time.Second, 300*time.Millisecond
	})
	bad := leaderOf(t, members)
	good := members[(bad+1)%3]
	require.NoError(t, putOn(ctx, good, "before", "v"))
	files[bad].stall.Store(true)
	defer close(files[bad].resume) // so that the end of what waits can be waited for

	for i := 0; good.node.Leader() == members[bad].ID() || !good.HasLeader(); i++ {
		putCtx, cancel := context.WithTimeout(ctx, time.Second)
		_ = putOn(putCtx, good, "during", fmt.Sprint(i)) // so that there is something to write
		cancel()
		require.NoError(t, ctx.Err(), "the leader does not hand over")
	}
	require.NoError(t, putOn(ctx, good, "after", "v"))
	slowWrites, _ := members[bad].watchdog.Stats()
	require.Positive(t, slowWrites)
	select {
	case <-members[bad].Done():
		require.ErrorIs(t, members[bad].Err(), ErrStalled)
	case <-ctx.Done():
		t.Fatal("the member neither works nor ends")
	}
	require.NoError(t, putOn(ctx, good, "later", "v"))
}

// Each of these learners has the leader's whole log when its promotion is asked for, and would cost the quorum.
//
// Guarantee of server: Promotion.
func TestLearnerThatCannotAcknowledgeIsNotPromoted(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	leader := soleMember(ctx, t, Config{DataDir: t.TempDir()})
	var d stallingDisk
	learner := addLearner(ctx, t, leader, func(cfg *Config) {
		cfg.files = syncFiles{disk.OS(), func() error {
			d.gate.RLock()
			defer d.gate.RUnlock()
			return nil
		}}
	})
	t.Cleanup(d.resume)

	d.stall()
	_, err := leader.cluster.PromoteMember(ctx, learner.ID())
	require.ErrorIs(t, err, rpcresult.ErrLearnerNotReady, "its disk has stalled")
	d.resume()
	require.NoError(t, learner.node.Confirm(ctx))

	learner.Kill()
	_, err = leader.cluster.PromoteMember(ctx, learner.ID())
	require.ErrorIs(t, err, rpcresult.ErrLearnerNotReady, "it is dead")
	require.NoError(t, putOn(ctx, leader, "later", "v"))
}
