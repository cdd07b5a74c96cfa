package server_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// ledByFirst starts a cluster whose member 0 leads, and which accepts membership changes at once.
func ledByFirst(t *testing.T, voters int) *servertest.Cluster {
	t.Helper()
	c := servertest.New(t, voters, servertest.WithConfig(loose))
	server.Elapse(t, time.Second) // no later entry, such as the cluster version, is to store the commit index
	_, err := dial(t, c.Endpoints()[c.Leader()]).MoveLeader(testContext(t), &pb.MoveLeaderRequest{TargetID: c.Member(0).ID()})
	require.NoError(t, err)
	return c
}

// crashAndStart kills all members at one moment, and starts some again without waiting for them to join.
func crashAndStart(t *testing.T, c *servertest.Cluster, returning ...int) {
	t.Helper()
	var killed sync.WaitGroup
	for i := range c.Endpoints() {
		killed.Go(c.Member(i).Kill)
	}
	killed.Wait()
	for _, i := range returning {
		c.Kill(i)
		_, err := c.Start(i)
		require.NoError(t, err)
	}
}

func TestCrashAfterARemovalLeavesAQuorum(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		voters, removed, asked int
		returning              []int
	}{
		{2, 1, 0, []int{0}},
		{2, 1, 1, []int{0}},
		{2, 0, 0, []int{1}},
		{2, 0, 1, []int{1}},
		{3, 2, 0, []int{0, 1}},
		{4, 3, 0, []int{1, 2}},
		{4, 3, 1, []int{0, 2}},
		{4, 3, 3, []int{1, 2}},
		{4, 0, 0, []int{2, 3}},
	} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := ledByFirst(t, tc.voters)
				_, err := dial(t, c.Endpoints()[tc.asked]).MemberRemove(testContext(t), &pb.MemberRemoveRequest{ID: c.Member(tc.removed).ID()})
				require.NoError(t, err)
				crashAndStart(t, c, tc.returning...)
				c.WaitReady(tc.returning[0])
			})
		})
	}
}

func TestCrashAfterAPromotionLeavesAQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := ledByFirst(t, 2)
		learner := c.Add(true)
		_, err := dial(t, c.Endpoints()[0]).MemberPromote(testContext(t), &pb.MemberPromoteRequest{ID: c.Member(learner).ID()})
		require.NoError(t, err)
		crashAndStart(t, c, 1, learner)
		c.WaitReady(1)
	})
}

// The change is committed while the members in late do not apply it.
func TestChangeOfVotersWaitsForAMajority(t *testing.T) {
	t.Parallel()
	const pause = 500 * time.Millisecond
	remove := func(ctx context.Context, m api, last uint64) error {
		_, err := m.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: last})
		return err
	}
	promote := func(ctx context.Context, m api, last uint64) error {
		_, err := m.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: last})
		return err
	}
	add := func(ctx context.Context, m api, _ uint64) error {
		_, err := m.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}})
		return err
	}
	for name, tc := range map[string]struct {
		voters, learners, asked int
		change                  func(ctx context.Context, m api, last uint64) error
		late                    []int
		wait                    time.Duration
	}{
		"a member removes itself":    {voters: 2, asked: 1, change: remove, late: []int{0}, wait: pause},
		"two of three are late":      {voters: 4, change: remove, late: []int{1, 2}, wait: pause},
		"one of three is late":       {voters: 4, change: remove, late: []int{1}, wait: 250 * time.Millisecond},
		"none is late":               {voters: 4, change: remove},
		"the quorum stays the same":  {voters: 3, change: remove, late: []int{1}, wait: 250 * time.Millisecond},
		"a third voter is promoted":  {voters: 2, learners: 1, change: promote, late: []int{1, 2}, wait: pause},
		"a third voter is added":     {voters: 2, change: add, late: []int{1}, wait: pause},
		"the second voter is not up": {voters: 1, change: add},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, c := testContext(t), ledByFirst(t, tc.voters)
				last := tc.voters - 1
				for range tc.learners {
					last = c.Add(true)
				}
				asked := dial(t, c.Endpoints()[tc.asked])
				began := time.Now()
				for _, i := range tc.late {
					server.PauseApplier(c.Member(i), time.After(pause))
				}
				require.NoError(t, tc.change(ctx, asked, c.Member(last).ID()))
				require.WithinDuration(t, began.Add(tc.wait), time.Now(), pause/5)
				time.Sleep(pause)
				crashAndStart(t, c)
			})
		})
	}
}

// inspect reads from a member that may have no quorum. A refusal for a lack of permissions waits for one, so it is a timeout.
func inspect(ctx context.Context, m api, key string, revision int64) error {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, latchkeyv1.Inspect, "true"), 5*time.Second)
	defer cancel()
	_, err := m.Range(ctx, &pb.RangeRequest{Key: []byte(key), Revision: revision, Serializable: true}, grpc.WaitForReady(true))
	return err
}

// A member that restarts without a quorum refuses what it refused just before its crash, and still serves root.
func TestCrashForgetsNoRefusal(t *testing.T) {
	t.Parallel()
	for name, forbid := range map[string]func(s *secured, revision int64) error{
		"permission revoked": func(s *secured, _ int64) error {
			s.revoke(s.root, "a", "b")
			return nil
		},
		"user deleted": func(s *secured, _ int64) error {
			_, err := s.auths[0].UserDelete(s.root, &pb.AuthUserDeleteRequest{Name: "u"})
			return err
		},
		"password changed": func(s *secured, _ int64) error {
			_, err := s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "another"})
			return err
		},
		"revision compacted": func(s *secured, revision int64) error {
			_, err := s.members[0].Compact(s.root, &pb.CompactionRequest{Revision: revision + 1})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				tokens := signedTokens(t, time.Hour) // simple tokens end with the process
				c := servertest.New(t, 2, servertest.WithConfig(cheap), servertest.WithConfig(func(c *server.Config) { c.Auth.Token = tokens }))
				s := secure(t, c)
				first, err := s.members[0].Put(s.root, put("a", "1"))
				require.NoError(t, err)
				_, err = s.members[0].Put(s.root, put("a", "2"))
				require.NoError(t, err)
				time.Sleep(2500 * time.Millisecond) // between two checkpoints
				revision := first.Header.Revision
				require.NoError(t, inspect(s.user, s.members[0], "a", revision))
				require.NoError(t, forbid(s, revision))
				require.Error(t, inspect(s.user, s.members[0], "a", revision))

				crashAndStart(t, c, 0)
				s.dial(0)
				require.NoError(t, inspect(s.root, s.members[0], "a", 0))
				require.Error(t, inspect(s.user, s.members[0], "a", revision))
			})
		})
	}
}

func TestCrashDoesNotDisableAuthentication(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.New(t, 2, servertest.WithConfig(cheap))
		s := secure(t, c)
		_, err := s.auths[0].AuthDisable(s.root, &pb.AuthDisableRequest{})
		require.NoError(t, err)
		time.Sleep(2500 * time.Millisecond) // between two checkpoints
		_, err = s.auths[0].AuthEnable(s.ctx, &pb.AuthEnableRequest{})
		require.NoError(t, err)

		crashAndStart(t, c, 0)
		s.dial(0)
		require.Error(t, inspect(s.ctx, s.members[0], "a", 0))
	})
}
