package server_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestGrowAndShrinkUnderLoad takes a cluster from one member to five and back to
// one that was not there at first, the leader going first each time.
//
// Guarantee of docs/guarantees.md: Order of writes.
func TestGrowAndShrinkUnderLoad(t *testing.T) {
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, loose)
		l := startLoad(t, c.Endpoints(), "grow")
		for range 4 {
			c.Add(false)
			l.more(20)
		}
		l.finish(c.Endpoints()[4])

		l = startLoad(t, c.Endpoints(), "shrink")
		survivor := c.Member(4)
		all := []*server.Server{c.Member(0), c.Member(1), c.Member(2), c.Member(3)}
		for others := slices.Clone(all); len(others) > 0; {
			leader, err := survivor.WaitLeader(ctx)
			require.NoError(t, err)
			// The leader goes first, unless it is the survivor.
			i := max(0, slices.IndexFunc(others, func(m *server.Server) bool { return m.ID() == leader }))
			// Not by the load's client, which may be at a member that has not heard of its own removal yet.
			left, err := survivor.Client().RemoveMember(ctx, others[i].ID())
			require.NoError(t, err)
			require.False(t, slices.ContainsFunc(left, func(m client.Member) bool { return m.ID == others[i].ID() }))
			others = slices.Delete(others, i, i+1)
			l.more(20)
		}
		for i, m := range all {
			requireEnds(t, m, server.ErrRemoved)
			c.Kill(i)
		}
		l.more(20)
		members, err := l.client.Members(ctx)
		require.NoError(t, err)
		require.Len(t, members, 1)
		require.Equal(t, survivor.ID(), members[0].ID)
		l.finish(c.Endpoints()[4])
	})
}

// TestLearnerJoinsUnderLoad adds a learner, looks at what it serves, and promotes
// it through a follower.
func TestLearnerJoinsUnderLoad(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		l := startLoad(t, c.Endpoints(), "learn")
		l.more(50)
		i := c.Add(true)
		learner := dial(t, c.Endpoints()[i])
		id := c.Member(i).ID()

		st, err := learner.Status(ctx, &pb.StatusRequest{})
		require.NoError(t, err)
		require.True(t, st.IsLearner)
		_, err = learner.Range(ctx, &pb.RangeRequest{Key: []byte("learn"), Serializable: true})
		require.NoError(t, err)
		for name, call := range map[string]func() error{
			"range":  func() error { _, err := learner.Range(ctx, get("learn")); return err },
			"put":    func() error { _, err := learner.Put(ctx, put("a", "b")); return err },
			"list":   func() error { _, err := learner.MemberList(ctx, &pb.MemberListRequest{}); return err },
			"leases": func() error { _, err := learner.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}); return err },
			"watch": func() error {
				w, err := learner.Watch(ctx)
				require.NoError(t, err)
				_, err = w.Recv()
				return err
			},
		} {
			requireWire(t, rpctypes.ErrGRPCNotSupportedForLearner, call(), name)
		}
		_, err = l.client.RemoveMember(ctx, 12345)
		require.ErrorContains(t, err, "member not found")
		_, err = dial(t, c.Endpoints()[0]).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:9"}, IsLearner: true})
		requireWire(t, rpctypes.ErrGRPCTooManyLearners, err)

		follower := (c.Leader() + 1) % 3
		promoted, err := dial(t, c.Endpoints()[follower]).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		require.NoError(t, err)
		require.Len(t, promoted.Members, 4)
		require.Zero(t, promoted.Header.Revision)
		_, err = dial(t, c.Endpoints()[follower]).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		requireWire(t, rpctypes.ErrGRPCMemberNotLearner, err)
		_, err = dial(t, c.Endpoints()[follower]).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 5})
		requireWire(t, rpctypes.ErrGRPCMemberNotFound, err)

		// It counts now: without two of the others nothing would go on but for it.
		until(t, ctx, "it has applied that it is no learner", func() bool {
			_, err := learner.Range(ctx, get("learn"))
			return err == nil
		})
		c.Kill(follower)
		l.more(50)
		l.finish(c.Endpoints()[i])
	})
}

// TestLearnerThatIsNotThereIsNotPromoted asks the leader and a follower.
func TestLearnerThatIsNotThereIsNotPromoted(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		c.Announce(true)
		members, err := c.Client().Members(ctx)
		require.NoError(t, err)
		for _, m := range members {
			if !m.Learner {
				continue
			}
			for i := range 3 {
				_, err := dial(t, c.Endpoints()[i]).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: m.ID})
				requireWire(t, rpctypes.ErrGRPCLearnerNotReady, err)
			}
			return
		}
		t.Fatal("no learner")
	})
}

// TestRemovedWhileDown removes a member that is down: it learns of that when it
// comes back, and from then on by itself.
func TestRemovedWhileDown(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		gone := (c.Leader() + 1) % 3
		id := c.Member(gone).ID()
		c.Kill(gone)
		_, err := c.Client().RemoveMember(ctx, id)
		require.NoError(t, err)
		m, err := c.Start(gone)
		require.NoError(t, err)
		requireEnds(t, m, server.ErrRemoved)
		c.Kill(gone)

		// An id is not used again, a URL is.
		i := c.Add(false)
		require.NotEqual(t, id, c.Member(i).ID())
	})
}

// TestRemovedMember removes a member that is asked to do so itself, the leader and
// another one. It answers, ends, and ends again if it is started again: at once if
// it has heard of its removal in the log, and else when the others say so.
//
// Guarantee of server: Former members.
func TestRemovedMember(t *testing.T) {
	t.Parallel()
	for name, behind := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx := testContext(t)
				c := servertest.Three(t, loose)
				gone := (c.Leader() + behind) % 3
				m, api := c.Member(gone), dial(t, c.Endpoints()[gone])
				w, err := api.Watch(ctx)
				require.NoError(t, err)
				create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
				require.NoError(t, w.Send(&pb.WatchRequest{RequestUnion: create}))
				_, err = w.Recv()
				require.NoError(t, err)

				r, err := api.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: m.ID()})
				require.NoError(t, err)
				_, err = w.Recv()
				requireWire(t, rpctypes.ErrGRPCStopped, err, "clients are sent away before the connections close")
				require.Len(t, r.Members, 2)
				for _, left := range r.Members {
					require.NotEqual(t, m.ID(), left.ID)
				}
				requireEnds(t, m, server.ErrRemoved)
				again, err := c.Start(gone)
				if err == nil {
					requireEnds(t, again, server.ErrRemoved)
					c.Kill(gone)
					return
				}
				require.ErrorIs(t, err, server.ErrRemoved)
			})
		})
	}
}

// TestWipedMember loses a directory: it may not come back as what it was, but as
// a new learner.
//
// Guarantee of server: Former members.
func TestWipedMember(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		l := startLoad(t, c.Endpoints(), "wipe")
		lost := (c.Leader() + 1) % 3
		id := c.Member(lost).ID()
		c.Kill(lost)
		require.NoError(t, os.RemoveAll(c.Config(lost).DataDir))
		for _, state := range []string{"new", "existing"} {
			c.Config(lost).InitialClusterState = state
			_, err := c.Start(lost)
			require.ErrorIs(t, err, server.ErrStartedBefore, state)
			require.ErrorContains(t, err, "latchkey member replace")
		}
		_, err := c.Client().RemoveMember(ctx, id)
		require.NoError(t, err)
		_, err = c.Start(lost) // of the same URLs, which nobody expects now
		require.ErrorIs(t, err, server.ErrNotAdded)
		i := c.Add(true)
		l.more(20)
		until(t, ctx, "it has caught up", func() bool {
			_, err := c.Client().PromoteMember(ctx, c.Member(i).ID())
			return err == nil
		})
		l.finish(c.Endpoints()[i])
	})
}

// TestRollingRestartUnderLoad restarts all three members twice. No request that
// the client repeats safely fails.
func TestRollingRestartUnderLoad(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		l := startLoad(t, c.Endpoints(), "roll")
		for n := range 6 {
			l.more(20)
			c.Stop(n % 3)
			l.more(20)
			c.Restart(n % 3)
		}
		l.finish(c.Endpoints()[0])
	})
}

// TestUpdateMember moves a member's peer address.
func TestUpdateMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		m := dial(t, c.Endpoints()[0])
		id := c.Member(1).ID()
		other := c.Config(2).ListenPeerURLs
		_, err := m.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: other})
		requireWire(t, rpctypes.ErrGRPCPeerURLExist, err)
		_, err = m.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 99, PeerURLs: []string{"http://127.0.0.1:1"}})
		requireWire(t, rpctypes.ErrGRPCMemberNotFound, err)
		for _, urls := range [][]string{nil, {"127.0.0.1:1"}, {"ftp://127.0.0.1:1"}, {"http://127.0.0.1"}, {"http://127.0.0.1:1/x"}} {
			_, err = m.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
			requireWire(t, rpctypes.ErrGRPCMemberBadURLs, err, "%v", urls)
			_, err = m.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls})
			requireWire(t, rpctypes.ErrGRPCMemberBadURLs, err, "%v", urls)
		}
		c.Stop(1)
		moved := c.Move(1)
		r, err := m.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: moved})
		require.NoError(t, err)
		for _, member := range r.Members {
			if member.ID == id {
				require.Equal(t, moved, member.PeerURLs)
				require.Equal(t, "m1", member.Name)
			}
		}
		c.Restart(1)
		c.Kill(2) // so that the one that moved is needed
		_, err = m.Put(ctx, put("a", "b"))
		require.NoError(t, err)
	})
}

// TestStrictReconfigCheck refuses what could cost the quorum, with etcd's codes.
func TestStrictReconfigCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		m := dial(t, c.Endpoints()[0])
		_, err := m.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}})
		requireWire(t, rpctypes.ErrGRPCUnhealthy, err, "the members have not been connected for long")
		_, err = m.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: c.Member(1).ID()})
		requireWire(t, rpctypes.ErrGRPCUnhealthy, err)

		one := servertest.One(t)
		m = dial(t, one.Endpoints()[0])
		_, err = m.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: one.Member(0).ID()})
		require.Equal(t, codes.Unknown, status.Code(err))
		require.ErrorContains(t, err, "etcdserver: re-configuration failed due to not enough started members")

		lonely := servertest.One(t, loose)
		_, err = dial(t, lonely.Endpoints()[0]).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: lonely.Member(0).ID()})
		require.ErrorContains(t, err, "not enough started members", "the last voter stays, however loose the check")
	})
}

// TestJoinRefusals names what is wrong with a member that wants to join.
func TestJoinRefusals(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		peer := c.Config(0).ListenPeerURLs[0]
		for _, join := range []struct{ cluster, says string }{
			{"m0=" + peer + ",new=http://127.0.0.1:1", "run `latchkey member add new --peer-urls=http://127.0.0.1:1` first"},
			{"m0=" + peer, "does not name this member"},
			{"m0=" + peer + ",new=http://127.0.0.1:2", "initial-advertise-peer-urls is http://127.0.0.1:1"},
			{"new=http://127.0.0.1:1", "names no other member"},
		} {
			_, err := server.Start(testContext(t), server.Config{
				Name: "new", DataDir: t.TempDir(), InitialCluster: join.cluster, InitialClusterState: "existing",
				Sockets:           server.NewSockets(t),
				AdvertisePeerURLs: []string{"http://127.0.0.1:1"},
			})
			require.ErrorContains(t, err, join.says)
			require.NotContains(t, err.Error(), "\n")
		}
		i := c.Announce(false)
		c.Config(i).InitialCluster += ",third=http://" + memnet.Addr(t)
		c.Restart(i) // the list only says whom to ask
	})
}

// TestForceNewCluster rebuilds a cluster of which one member is left.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		l := startLoad(t, c.Endpoints(), "force")
		l.more(200)
		l.finish(c.Endpoints()[0])
		for i := range 3 {
			c.Kill(i)
		}
		c.Config(0).Membership.ForceNewCluster = true
		c.Restart(0)
		c.Config(0).Membership.ForceNewCluster = false
		m := dial(t, c.Endpoints()[0])
		list, err := m.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		require.NoError(t, err)
		require.Len(t, list.Members, 1)
		for _, key := range l.acked {
			r, err := m.Range(ctx, get(key))
			require.NoError(t, err)
			require.EqualValues(t, 1, r.Count)
		}
		// One of the others comes back and hears that it is out.
		lost, err := c.Start(1)
		require.NoError(t, err)
		requireEnds(t, lost, server.ErrRemoved)
		c.Kill(1)
		c.Kill(0)
		c.Restart(0)
		c.Add(false)
		_, err = dial(t, c.Endpoints()[0]).Put(ctx, put("a", "b"))
		require.NoError(t, err)
	})
}

// TestMemberThatMissedAChange was down while another joined and became the
// leader, which it does not know and so refuses, until the third vouches for it.
func TestMemberThatMissedAChange(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		down := (c.Leader() + 1) % 3
		c.Kill(down)
		i := c.Add(false)
		until(t, ctx, "the added member leads", func() bool { return c.Client().MoveLeader(ctx, c.Member(i).ID()) == nil })
		for gone := range 3 { // one of those that it knows goes for good; all three that are left are needed
			if gone != down {
				_, err := c.Client().RemoveMember(ctx, c.Member(gone).ID())
				require.NoError(t, err)
				break
			}
		}
		c.Restart(down)
		require.Equal(t, i, c.Leader())
	})
}

// TestMemberThatOutlivedAllItKnew has nobody left to vouch for the others, until
// its operator names one of them.
func TestMemberThatOutlivedAllItKnew(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		c.Kill(0)
		c.Leader()
		c.Add(false)
		heir := c.Add(false)
		for _, gone := range []int{1, 2} {
			_, err := c.Member(heir).Client().RemoveMember(ctx, c.Member(gone).ID())
			require.NoError(t, err)
			<-c.Member(gone).Done()
		}
		c.Config(0).InitialCluster = c.Config(heir).InitialCluster
		c.Restart(0)
		_, err := c.Member(0).Client().Put(ctx, "back", nil)
		require.NoError(t, err)
	})
}

// memberChange is a removal or a promotion. Member 0 is the leader, and a learner follows the voters.
type memberChange struct {
	via, target int
	promote     bool
}

func removal(via, target int) memberChange { return memberChange{via: via, target: target} }

func promotion(via, target int) memberChange {
	return memberChange{via: via, target: target, promote: true}
}

func (c memberChange) send(ctx context.Context, via api, id uint64) error {
	if c.promote {
		_, err := via.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
		return err
	}
	_, err := via.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
	return err
}

// concurrentChanges are sent at the same moment.
type concurrentChanges struct {
	voters  int
	learner bool
	changes []memberChange
}

// In whichever order the changes commit, a voter remains that serves the data, and exactly the removed members end.
func TestConcurrentRemovalsLeaveAVoter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]concurrentChanges{
		"two remove each other":      {2, false, []memberChange{removal(0, 1), removal(1, 0)}},
		"two remove themselves":      {2, false, []memberChange{removal(0, 0), removal(1, 1)}},
		"each removes the next":      {3, false, []memberChange{removal(0, 1), removal(1, 2), removal(2, 0)}},
		"a follower removes all":     {3, false, []memberChange{removal(1, 0), removal(1, 1), removal(1, 2)}},
		"all remove the leader":      {3, false, []memberChange{removal(0, 0), removal(1, 0), removal(2, 0)}},
		"all voters and a promotion": {2, true, []memberChange{removal(0, 1), removal(1, 0), promotion(1, 2)}},
		"promoted and removed":       {2, true, []memberChange{promotion(0, 2), removal(1, 2)}},
	} {
		t.Run(name, func(t *testing.T) { bubble.Test(t, c.run) })
	}
}

func (cc concurrentChanges) run(t *testing.T) {
	ctx := testContext(t)
	members, apis := cc.start(t)
	_, err := apis[0].Put(ctx, put("k", "v"))
	require.NoError(t, err)

	results := make([]error, len(cc.changes))
	var wg sync.WaitGroup
	for i, c := range cc.changes {
		wg.Go(func() { results[i] = c.send(ctx, apis[c.via], members[c.target].ID()) })
	}
	wg.Wait()
	require.Contains(t, results, nil, "no change was acknowledged")
	server.Elapse(t, 5*time.Second) // the removed members end

	for i, c := range cc.changes {
		if results[i] == nil && !c.promote {
			requireEnds(t, members[c.target], server.ErrRemoved)
		}
	}
	first := slices.IndexFunc(members, func(m *server.Server) bool { return m.Err() == nil })
	require.NotEqual(t, -1, first, "no member is left: %v", results)
	got, err := apis[first].Range(ctx, get("k"))
	require.NoError(t, err, "%v", results)
	require.Len(t, got.Kvs, 1)
	list, err := apis[first].MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	require.NoError(t, err)
	for _, m := range members {
		if slices.ContainsFunc(list.Members, func(listed *pb.Member) bool { return listed.ID == m.ID() }) {
			require.NoError(t, m.Err())
		} else {
			requireEnds(t, m, server.ErrRemoved)
		}
	}
}

// start returns the members, the leader first, once all count as healthy.
func (cc concurrentChanges) start(t *testing.T) (members []*server.Server, apis []api) {
	c := servertest.New(t, cc.voters)
	var order []int
	for i := range cc.voters {
		order = append(order, (c.Leader()+i)%cc.voters)
	}
	if cc.learner {
		order = append(order, c.Add(true))
	}
	server.Elapse(t, 6*time.Second)
	for _, i := range order {
		members = append(members, c.Member(i))
		apis = append(apis, dial(t, c.Endpoints()[i]))
	}
	return members, apis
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

// Guarantee of server: Acknowledged changes.
func TestCrashAfterARemovalLeavesAQuorum(t *testing.T) {
	t.Parallel()
	cases := []struct {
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
	}
	for _, tc := range testrun.Size(cases[3:6], cases, cases) {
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

// Guarantee of server: Acknowledged changes.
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
//
// Guarantee of server: Acknowledged changes.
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
//
// Guarantee of server: Permissions after a crash.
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

// Guarantee of server: Permissions after a crash.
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
