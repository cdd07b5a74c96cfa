package server_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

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
