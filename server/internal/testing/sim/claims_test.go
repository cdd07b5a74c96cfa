package sim

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

func voteBatch(term, vote uint64) wal.Batch {
	return wal.Batch{HardState: &raftpb.HardState{Term: &term, Vote: &vote}}
}

func entryBatch(index, term uint64) wal.Batch {
	return wal.Batch{Entries: []*raftpb.Entry{{Index: &index, Term: &term}}}
}

func requireViolation(t *testing.T, oracle string, v *Violation) {
	t.Helper()
	require.NotNil(t, v)
	require.Equal(t, oracle, v.Oracle, v.Text)
}

// Member 1 has entry 2 of term 2, and sends a message of term 5 to member 2. It may once the missing batch is synced.
func TestMessagesNeedTheirSync(t *testing.T) {
	for name, c := range map[string]struct {
		typ             raftpb.MessageType
		about           position
		synced, missing wal.Batch
	}{
		"vote request, term":         {raftpb.MsgVote, position{2, 2}, voteBatch(4, 1), voteBatch(5, 1)},
		"vote request, own vote":     {raftpb.MsgVote, position{2, 2}, voteBatch(5, 0), voteBatch(5, 1)},
		"vote request, last index":   {raftpb.MsgVote, position{3, 2}, voteBatch(5, 1), entryBatch(3, 2)},
		"vote request, last term":    {raftpb.MsgVote, position{2, 3}, voteBatch(5, 1), entryBatch(2, 3)},
		"vote":                       {raftpb.MsgVoteResp, position{}, voteBatch(5, 0), voteBatch(5, 2)},
		"vote, overtaken by a term":  {raftpb.MsgVoteResp, position{}, voteBatch(5, 0), voteBatch(6, 3)},
		"acknowledgement, term":      {raftpb.MsgAppResp, position{2, 2}, voteBatch(4, 0), voteBatch(5, 0)},
		"acknowledgement, new entry": {raftpb.MsgAppResp, position{3, 5}, voteBatch(5, 0), entryBatch(3, 5)},
		"acknowledgement, overwrite": {raftpb.MsgAppResp, position{2, 5}, voteBatch(5, 0), entryBatch(2, 5)},
		"append":                     {raftpb.MsgApp, position{9, 5}, voteBatch(4, 1), voteBatch(5, 1)},
		"heartbeat":                  {raftpb.MsgHeartbeat, position{}, voteBatch(4, 1), voteBatch(5, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			s, n := bench(t)
			term := uint64(5)
			n.noteOffer(&raftpb.Message{Type: raftpb.MsgApp.Enum(), Term: &term, Entries: entryBatch(c.about.index, c.about.term).Entries})
			send := func() {
				s.net.send(n, &raftpb.Message{Type: &c.typ, To: new(uint64(2)), Term: &term, Index: &c.about.index, LogTerm: &c.about.term})
			}
			require.NoError(t, n.appendWAL(entryBatch(2, 2), false, nil))
			require.NoError(t, n.appendWAL(c.synced, true, nil))
			require.NoError(t, n.appendWAL(c.missing, false, nil))
			requireViolation(t, "durable", caught(send))

			require.NoError(t, n.appendWAL(wal.Batch{}, true, nil))
			require.Nil(t, caught(send))
		})
	}
}

func TestAppliedEntriesNeedTheirDisks(t *testing.T) {
	require.Nil(t, scripted(t, 3, func(s *sim) {
		s.boot()
		apply := func(n *member, kind state.Kind) *Violation {
			return caught(func() { n.checkApply(&replica.Entry{Index: 2, Term: 2}, []state.Command{{Kind: kind}}) })
		}
		first, second, third := s.nodes[0], s.nodes[1], s.nodes[2]
		require.NoError(t, first.appendWAL(entryBatch(2, 2), true, nil))
		requireViolation(t, "durable", apply(first, state.KindPut))

		require.NoError(t, second.appendWAL(entryBatch(2, 2), true, nil))
		require.Nil(t, apply(first, state.KindPut))
		requireViolation(t, "durable", apply(third, state.KindPut))
		requireViolation(t, "durable", apply(first, state.KindMemberRemove))
	}))
}

func TestRecoveryIsComparedWithTheLedger(t *testing.T) {
	_, n := bench(t)
	n.ledger.add(voteBatch(5, 1))
	n.powerCut()
	requireViolation(t, "durable", caught(n.restart))
}
