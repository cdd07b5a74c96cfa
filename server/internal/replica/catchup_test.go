package replica

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// trimMemory reports a checkpoint of all that is applied, and leaves the log on the disk as it is.
func (m *member) trimMemory() {
	last := m.applied[len(m.applied)-1]
	m.Checkpointed(Snapshot{Index: last.Index, Term: last.Term, ConfState: m.confs})
}

func TestFollowerCatchesUpFromTheWAL(t *testing.T) {
	for name, test := range map[string]struct {
		newLeader, released bool
		loseEvery           int
	}{
		"plainly":                {},
		"under a new leader":     {newLeader: true},
		"with messages lost":     {newLeader: true, loseEvery: 3},
		"unless it was released": {released: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, Config{MaxLogBytes: 1})
			old := c.elect(3)
			c.lose = isolate(3)
			c.propose(old, 10) // a tail that has to be replaced
			c.settle()
			c.crash(old)
			leader := c.elect(1)
			for range 20 {
				c.propose(leader, 100)
				c.settle()
			}
			if test.newLeader {
				leader.TransferLeader(2)
				c.settle()
				leader = c.at(2)
			}
			if leader.trimMemory(); test.released {
				leader.checkpoint()
			}

			snapshots, appends := 0, 0
			c.lose = func(m *raftpb.Message) bool {
				if m.GetType() == raftpb.MsgSnap {
					snapshots++
				}
				if m.GetType() != raftpb.MsgApp && m.GetType() != raftpb.MsgAppResp {
					return false
				}
				appends++
				return test.loseEvery > 0 && appends%test.loseEvery == 0 && appends < 30
			}
			c.restart(old)
			c.tick(100)
			c.propose(leader, 10)
			c.tick(2)
			require.Equal(t, leader.Status().Commit, old.Status().Applied)
			require.Equal(t, test.released, snapshots > 0)
			require.Empty(t, leader.catchUps.active)
			c.checkLogs()
		})
	}
}

// slowSnapshot is a cluster whose third member needs a snapshot. Snapshots stay in sent until the test delivers them.
type slowSnapshot struct {
	*cluster
	leader, follower *member
	sent             []*raftpb.Message
}

const catchUpTimeoutTicks = 50

func newSlowSnapshot(t *testing.T) *slowSnapshot {
	c := newCluster(t, 3, Config{MaxLogBytes: 1, CatchUpTimeoutTicks: catchUpTimeoutTicks})
	s := &slowSnapshot{cluster: c, leader: c.elect(1), follower: c.at(3)}
	c.transfer = func(m *raftpb.Message) { s.sent = append(s.sent, m) }
	c.lose = isolate(3)
	s.write(5)
	c.lose = nil
	s.write(2 * catchUpTimeoutTicks)
	require.Len(t, s.sent, 1)
	return s
}

// write commits and checkpoints an entry in each tick. The leader releases its WAL unless that is needed.
func (s *slowSnapshot) write(ticks int) {
	for range ticks {
		s.propose(s.leader, 100)
		s.tick(1)
		s.leader.trimMemory()
		require.Empty(s.t, s.leader.Replica.log.live(), "nothing is kept in memory")
		if s.leader.Needed() > s.leader.Status().Applied {
			s.leader.checkpoint()
		}
	}
}

func (s *slowSnapshot) deliverLast() {
	require.NoError(s.t, s.follower.Step(s.sent[len(s.sent)-1]))
	s.leader.ReportSnapshot(s.follower.id)
}

func (s *slowSnapshot) requireCaughtUp(snapshots int) {
	s.write(10)
	s.checkLogs()
	require.Len(s.t, s.sent, snapshots)
	require.Equal(s.t, uint64(math.MaxUint64), s.leader.Needed())
}

// Guarantee of server: Slow transfers.
func TestOneSnapshotIsEnough(t *testing.T) {
	s := newSlowSnapshot(t)
	s.follower.holdLog = true // the installation takes long too
	s.deliverLast()
	s.leader.ReportUnreachable(s.follower.id)
	s.write(2 * catchUpTimeoutTicks)
	require.Equal(t, s.sent[0].GetSnapshot().GetMetadata().GetIndex(), s.leader.Needed())

	s.lose = isolate(3) // and its acknowledgement is lost
	s.follower.holdLog = false
	s.persist(s.follower, len(s.follower.appends))
	s.write(5)
	s.lose = nil
	s.requireCaughtUp(1)
}

// With less in each round trip, a distant follower falls behind writes that replication would keep up with.
func TestCatchUpHasTheWindowOfReplication(t *testing.T) {
	s := newSlowSnapshot(t)
	s.deliverLast()
	s.requireCaughtUp(1)
	require.Equal(t, maxInflightBytes, s.leader.lastLoad.MaxBytes)
}

// Guarantee of server: Slow transfers.
func TestSilentFollowerDoesNotHoldTheWAL(t *testing.T) {
	s := newSlowSnapshot(t)
	s.deliverLast()
	s.crash(s.follower) // before the installation
	s.write(catchUpTimeoutTicks + 1)
	require.Equal(t, uint64(math.MaxUint64), s.leader.Needed())

	s.restart(s.follower)
	s.write(10)
	s.deliverLast()
	s.requireCaughtUp(2)
}
