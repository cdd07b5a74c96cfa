package server_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestStatusHealthAndMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		leader := c.Member(c.Leader()).ID()
		for i, endpoint := range c.Endpoints() {
			m := dial(t, endpoint)
			st, err := m.Status(ctx, &pb.StatusRequest{})
			require.NoError(t, err)
			require.Equal(t, "3.7.5", st.Version)
			require.Equal(t, leader, st.Leader)
			require.Equal(t, c.Member(i).ID(), st.Header.MemberId)
			require.NotZero(t, st.RaftIndex)
			require.NotZero(t, st.DbSize)
			require.Empty(t, st.Errors)

			h, err := m.health.Check(ctx, &healthpb.HealthCheckRequest{})
			require.NoError(t, err)
			require.Equal(t, healthpb.HealthCheckResponse_SERVING, h.Status)

			list, err := m.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			require.NoError(t, err)
			require.Len(t, list.Members, 3)
			require.Zero(t, list.Header.Revision)
			seen := map[string]bool{}
			for _, member := range list.Members {
				require.Len(t, member.PeerURLs, 1)
				require.Len(t, member.ClientURLs, 1, "member %s has published its address", member.Name)
				seen[member.Name] = true
			}
			require.Equal(t, map[string]bool{"m0": true, "m1": true, "m2": true}, seen)
		}
	})
}

func TestCompactionPhysicalAndOldRevisions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		m := dial(t, c.Endpoints()[0])
		for i := range 20 {
			_, err := m.Put(ctx, put("a", fmt.Sprint(i))) // revisions 2..21
			require.NoError(t, err)
		}
		_, err := m.Compact(ctx, &pb.CompactionRequest{Revision: 10, Physical: true})
		require.NoError(t, err)
		_, err = m.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Revision: 9})
		require.Equal(t, rpctypes.ErrGRPCCompacted.Error(), err.Error())
		for rev := int64(10); rev <= 21; rev++ {
			got, err := m.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Revision: rev})
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(rev-2), string(got.Kvs[0].Value))
		}
		_, err = m.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Revision: 22})
		require.Equal(t, rpctypes.ErrGRPCFutureRev.Error(), err.Error())
		_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: 10})
		require.Equal(t, rpctypes.ErrGRPCCompacted.Error(), err.Error())
		_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: 100})
		require.Equal(t, rpctypes.ErrGRPCFutureRev.Error(), err.Error())
	})
}

func TestDowngrade(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		m := dial(t, c.Endpoints()[0])
		const validate, enable, cancel = pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE, pb.DowngradeRequest_CANCEL
		for i, step := range []struct {
			action  pb.DowngradeRequest_DowngradeAction
			version string
			want    error
			target  string
		}{
			{validate, "3.6", nil, ""},
			{validate, "3.6.1-rc.1+x", nil, ""},
			{validate, "3", rpctypes.ErrGRPCWrongDowngradeVersionFormat, ""},
			{validate, "v3.6.0", rpctypes.ErrGRPCWrongDowngradeVersionFormat, ""},
			{validate, "3.6.0-a..b", rpctypes.ErrGRPCWrongDowngradeVersionFormat, ""},
			{validate, "3.5.0", rpctypes.ErrGRPCInvalidDowngradeTargetVersion, ""},
			{enable, "3.7.0", rpctypes.ErrGRPCInvalidDowngradeTargetVersion, ""},
			{cancel, "", nil, ""}, // as in etcd
			{enable, "3.6.0", nil, "3.6.0"},
			{enable, "3.6.0", rpctypes.ErrGRPCDowngradeInProcess, "3.6.0"},
			{validate, "3.6.0", rpctypes.ErrGRPCDowngradeInProcess, "3.6.0"},
			{cancel, "", nil, ""},
		} {
			resp, err := m.Downgrade(ctx, &pb.DowngradeRequest{Action: step.action, Version: step.version})
			if step.want == nil {
				require.NoError(t, err, "step %d", i)
				require.Equal(t, "3.7", resp.Version)
			} else {
				requireStatus(t, step.want, err)
			}
			status, err := m.Status(ctx, &pb.StatusRequest{})
			require.NoError(t, err)
			require.Equal(t, step.target, status.DowngradeInfo.TargetVersion, "step %d", i)
			require.Equal(t, step.target != "", status.DowngradeInfo.Enabled, "step %d", i)
		}
	})
}

// snapshotOf receives a snapshot and checks how it was sent.
func snapshotOf(t *testing.T, ctx context.Context, m api) []byte {
	t.Helper()
	stream, err := m.Snapshot(ctx, &pb.SnapshotRequest{})
	require.NoError(t, err)
	var all, last []byte
	remaining := uint64(0)
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		require.Equal(t, "3.7.0", r.Version)
		if len(all) > 0 && remaining > 0 {
			require.Equal(t, remaining, r.RemainingBytes+uint64(len(r.Blob)))
		}
		remaining = r.RemainingBytes
		all, last = append(all, r.Blob...), r.Blob
	}
	require.Zero(t, remaining)
	require.Len(t, last, sha256.Size)
	body := all[:len(all)-sha256.Size]
	sum := sha256.Sum256(body)
	require.Equal(t, sum[:], last)
	require.Zero(t, len(body)%512)
	return body
}

// A snapshot holds what was acknowledged before it was asked for.
func TestSnapshotRPC(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		m := dial(t, c.Endpoints()[0])
		value := strings.Repeat("v", 100)
		for i := range 1000 {
			_, err := m.Put(ctx, put(fmt.Sprint("key/", i), value))
			require.NoError(t, err)
		}
		_, err := m.Alarm(ctx, alarmRequest(alarmOn, 1, 7))
		require.NoError(t, err)
		body := snapshotOf(t, ctx, m)
		path := filepath.Join(t.TempDir(), "db")
		require.NoError(t, os.WriteFile(path, body, 0o600))
		s, err := checkpoint.Open(path)
		require.NoError(t, err)
		defer s.Close()
		machine, err := s.Load(state.Config{})
		require.NoError(t, err)
		require.NoError(t, machine.Check())
		require.Len(t, machine.Alarms(), 1)
		require.EqualValues(t, 1001, machine.Revision())
		require.True(t, bytes.Equal([]byte(value), machine.View().Get("key/999").Value))
	})
}

// The hashes of the members agree, at every revision that can be read, whatever
// each has swept.
func TestHashesAgree(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		var members []api
		for _, e := range c.Endpoints() {
			members = append(members, dial(t, e))
		}
		w := members[0]
		for i := range 30 {
			_, err := w.Put(ctx, put(fmt.Sprint("k", i%7), fmt.Sprint(i)))
			require.NoError(t, err)
		}
		_, err := w.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k1"), RangeEnd: []byte("k4")})
		require.NoError(t, err)
		_, err = w.Compact(ctx, &pb.CompactionRequest{Revision: 20})
		require.NoError(t, err)
		for _, m := range members { // all have applied it
			_, err := m.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			require.NoError(t, err)
		}
		seen := map[uint32]bool{}
		for _, rev := range []int64{20, 25, 31, 32, 0} {
			want, err := w.HashKV(ctx, &pb.HashKVRequest{Revision: rev})
			require.NoError(t, err)
			require.EqualValues(t, 20, want.CompactRevision)
			require.EqualValues(t, 32, want.Header.Revision)
			seen[want.Hash] = true
			for _, m := range members[1:] {
				got, err := m.HashKV(ctx, &pb.HashKVRequest{Revision: rev})
				require.NoError(t, err)
				require.Equal(t, want.Hash, got.Hash, "at %d", rev)
				require.Equal(t, want.HashRevision, got.HashRevision)
			}
		}
		require.Len(t, seen, 4, "0 is the current revision, and the others differ")
		_, err = w.HashKV(ctx, &pb.HashKVRequest{Revision: 19})
		requireStatus(t, rpctypes.ErrGRPCCompacted, err)
		_, err = w.HashKV(ctx, &pb.HashKVRequest{Revision: 33})
		requireStatus(t, rpctypes.ErrGRPCFutureRev, err)
		// A hash that was given out is given again after a compaction at its revision.
		before, err := w.HashKV(ctx, &pb.HashKVRequest{Revision: 30})
		require.NoError(t, err)
		_, err = w.Compact(ctx, &pb.CompactionRequest{Revision: 30})
		require.NoError(t, err)
		after, err := w.HashKV(ctx, &pb.HashKVRequest{Revision: 30})
		require.NoError(t, err)
		require.Equal(t, before.Hash, after.Hash)
		require.Equal(t, before.CompactRevision, after.CompactRevision)
		h, err := w.Hash(ctx, &pb.HashRequest{})
		require.NoError(t, err)
		require.NotZero(t, h.Hash)
		require.EqualValues(t, 32, h.Header.Revision)
	})
}

func TestClusterVersionRisesWhenEveryMemberSupportsIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.MaxClusterVersion = 1 }))
		upgrade := func(i int) {
			c.Stop(i)
			c.Config(i).Membership.MaxClusterVersion = 0
			c.Restart(i)
			c.WaitReady(i)
		}
		upgrade(0)
		upgrade(1)
		c.Stop(2)
		time.Sleep(300 * time.Millisecond) // three rounds of the upgrader
		require.Equal(t, 1, c.Member(c.Leader()).ClusterVersion(), "a member that is down may be of the old build")

		c.Config(2).Membership.MaxClusterVersion = 0
		c.Restart(2)
		for i := range 3 {
			awaitClusterVersion(t, c, i, release.Current.ClusterVersion)
		}

		c.Stop(0)
		c.Config(0).Membership.MaxClusterVersion = 1
		c.Restart(0)
		require.Equal(t, release.Current.ClusterVersion, c.Member(0).ClusterVersion(), "the version is in the checkpoint, and never falls")
	})
}

func TestSingleMemberIsAtTheLatestVersionWhenReady(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		require.Equal(t, release.Current.ClusterVersion, servertest.One(t).Member(0).ClusterVersion())
	})
}
