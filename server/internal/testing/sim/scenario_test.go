package sim

import (
	"fmt"
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// scripted runs a script on a cluster that is not booted yet, without clients or random faults. The oracles apply.
func scripted(t *testing.T, founders int, script func(s *sim)) *Violation {
	cryptotest.SetGlobalRandom(t, 1)
	s := &sim{rng: newRand(1), Options: Options{
		Members: founders, Network: Network{Delay: time.Millisecond},
		Tuning: Tuning{Sync: time.Millisecond, Checkpoints: ms(200), SaveTime: ms(5), SegmentBytes: 1 << 16, HistoryBytes: 1 << 12},
	}}
	defer s.close()
	return caught(func() { script(s) })
}

// elect boots the cluster and waits for its leader.
func elect(t *testing.T, s *sim) (leader, follower *member) {
	t.Helper()
	s.boot()
	require.True(t, s.await(10*electionTimeout, s.agreed))
	return s.leader(), s.nodes[int(s.leader().id)%s.Members]
}

// scenario runs a script on three members that have elected a leader.
func scenario(t *testing.T, script func(s *sim, leader, follower *member)) {
	t.Helper()
	require.Nil(t, scripted(t, 3, func(s *sim) {
		leader, follower := elect(t, s)
		script(s, leader, follower)
	}))
}

// commit proposes a command and waits until the member has applied it.
func commit(t *testing.T, n *member, kind state.Kind, request any) {
	t.Helper()
	var result *state.Result
	n.propose(command(kind, request), func(_ outcome, r *state.Result) { result = r })
	require.True(t, n.s.await(requestTimeout, func() bool { return result != nil }))
	require.NoError(t, result.Err)
}

func TestMajoritySurvivesEachFailure(t *testing.T) {
	for failure := range failures {
		for _, follower := range []bool{false, true} {
			trial := Trial{Failure: failure, Follower: follower, LoseTransfer: true}
			t.Run(fmt.Sprintf("%+v", trial), func(t *testing.T) {
				scenario(t, func(s *sim, _, _ *member) {
					s.trial(trial)
					require.Equal(t, 1, s.counts.Trials)
					require.Greater(t, s.counts.Renewals, 2)
				})
			})
		}
	}
}

func TestStalledLeaderHandsOverAndEnds(t *testing.T) {
	scenario(t, func(s *sim, leader, follower *member) {
		leader.diskStall.closed = true
		commit(t, follower, state.KindPut, &pb.PutRequest{Key: []byte("k"), Value: []byte(s.value())})
		s.runUntil(s.now + slowWrite + electionTimeout)
		slowWrites, handovers := leader.watchdog.Stats()
		require.Equal(t, [2]int64{1, 1}, [2]int64{slowWrites, handovers})
		require.NoError(t, leader.failure)
		s.runUntil(s.now + stallTimeout - slowWrite)
		require.ErrorIs(t, leader.failure, maintenance.ErrStalled)
	})
}

// The followers notice the broken connections, and do not wait for an election timeout.
func TestFailoverAfterAKill(t *testing.T) {
	scenario(t, func(s *sim, leader, _ *member) {
		leader.kill()
		require.True(t, s.await(electionTimeout/2, func() bool { return s.leader() != nil }))
	})
}

// A follower asks for a read index again after half an election timeout. The answer to the first attempt still counts.
func TestReadOverASlowLink(t *testing.T) {
	scenario(t, func(s *sim, _, follower *member) {
		follower.distance = electionTimeout * 2 / 5
		read := false
		follower.read(func(*state.View) { read = true })
		require.True(t, s.await(2*electionTimeout, func() bool { return read }))
	})
}

// A member returns after all that it knew were replaced.
func TestMemberOutlivesItsPeers(t *testing.T) {
	scenario(t, func(s *sim, leader, away *member) {
		away.kill()
		old := slices.DeleteFunc(slices.Clone(s.nodes), func(n *member) bool { return n == away })
		for id := uint64(4); id <= 5; id++ {
			s.nodes = append(s.nodes, newMember(s, id))
			s.nodes[id-1].gone = true
			commit(t, leader, state.KindMemberAdd, &state.MemberChange{ID: id, PeerURLs: []string{fmt.Sprint("u", id)}})
			s.runUntil(s.now + 5*electionTimeout)
		}
		for _, n := range old {
			commit(t, s.nodes[3], state.KindMemberRemove, &state.MemberChange{ID: n.id})
			s.runUntil(s.now + 5*electionTimeout)
		}
		away.restart()
		require.Len(t, s.members(), 3)
		require.True(t, s.await(10*electionTimeout, s.agreed), s.describe())
	})
}

// A late message holds up all behind it, so the time for progress counts from its arrival.
func TestHealedLinkWithALateMessage(t *testing.T) {
	scenario(t, func(s *sim, _, _ *member) {
		s.TailChance, s.Tail = 1, 20*electionTimeout
		s.runUntil(s.now + 2*heartbeatInterval)
		s.heal()
		require.Greater(t, s.net.calm(), s.now+10*electionTimeout)
		s.checkLiveness()
	})
}

// The machine's invariants include the limit of its event window, which must shrink once a checkpoint has the events.
func TestEventWindowShrinks(t *testing.T) {
	for _, compact := range []bool{false, true} {
		scenario(t, func(s *sim, leader, _ *member) {
			for range 200 {
				commit(t, leader, state.KindPut, &pb.PutRequest{Key: []byte("k"), Value: fmt.Appendf(nil, "%100s", s.value())})
				if compact && leader.mach.Revision()%50 == 0 {
					commit(t, leader, state.KindCompact, &pb.CompactionRequest{Revision: leader.mach.Revision() - 10})
				}
				s.oracle.compareDigest(leader)
			}
			s.runUntil(s.now + 10*s.Checkpoints)
			s.oracle.compareDigest(leader)
			require.Greater(t, leader.mach.History().First(), int64(150))
		})
	}
}
