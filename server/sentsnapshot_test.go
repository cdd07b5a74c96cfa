package server

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
)

// Checkpoints are saved between raft's message and the opening of the file, and during the transfer.
func TestSnapshotMessageDescribesTheFileThatIsSent(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		m := soleMember(ctx, t, Config{DataDir: t.TempDir()})
		save := func() checkpoint.Meta {
			require.NoError(t, putOn(ctx, m, "k", "v"))
			require.NoError(t, m.checkpointer.Save(ctx))
			return m.dir.Checkpoint.Meta()
		}
		named := &raftpb.SnapshotMetadata{Index: new(save().Index)}
		message := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), To: new(m.ID()), Snapshot: &raftpb.Snapshot{Metadata: named}}
		opened := save()
		require.Greater(t, opened.Index, named.GetIndex())
		snapshot, err := m.openSnapshot(message)
		require.NoError(t, err)
		save()
		var file bytes.Buffer
		_, err = snapshot.WriteTo(&file)
		require.NoError(t, err)
		require.NoError(t, snapshot.Close())

		sent := message.GetSnapshot().GetMetadata()
		require.Equal(t, opened.Index, sent.GetIndex())
		require.Equal(t, opened.Term, sent.GetTerm())
		require.Equal(t, []uint64{m.ID()}, sent.GetConfState().GetVoters())
		_, err = m.dir.Received.Receive(sent.GetIndex(), &file, m.dir.Checkpoint.CheckReceived)
		require.NoError(t, err, "the receiver compares the file with the message")
	})
}
