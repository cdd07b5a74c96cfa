package replica

import (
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
			c := newCluster(t, 3, Config{MaxLogBytes: 1, CatchUpFromWAL: true})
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
