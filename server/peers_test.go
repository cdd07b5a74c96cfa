package server

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
)

// A checkpoint that raft does not want does not stay on the disk.
func TestCheckpointThatNobodyWantsGoes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := soleMember(t.Context(), t, Config{DataDir: t.TempDir()})
		const other, index = 99, 1_000_000
		path := filepath.Join(t.TempDir(), "db")
		require.NoError(t, checkpoint.Create(path, checkpoint.Meta{Index: index, Term: 1, ClusterID: m.identity.ClusterID, MemberID: other}, nil))
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		err = peerHandler{m}.Snapshot(other, &raftpb.Message{
			Vote: new(uint64(m.dir.Guard.Record().ID)),
			Type: raftpb.MsgSnap.Enum(), From: new(uint64(other)), To: new(m.ID()), Term: new(m.node.Term()),
			Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(index)), Term: new(m.node.Term())}},
		}, bytes.NewReader(content))
		require.NoError(t, err)
		left, err := filepath.Glob(filepath.Join(m.cfg.DataDir, "member", "snap", "received", "*"))
		require.NoError(t, err)
		require.Empty(t, left)
	})
}
