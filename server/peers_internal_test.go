package server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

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

func TestRoundTripsAreMeasured(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		members := threeMembers(t)
		m := members[0]
		for _, other := range members[1:] {
			until(ctx, t, "the last connection was made", func() bool {
				_, up := m.peers.Active(other.ID())
				return up
			})
		}
		m.cluster.ProbeAll(ctx)
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.listeners.client[0].Addr().String()+"/metrics", nil)
		require.NoError(t, err)
		answer, err := HTTPClient().Do(request)
		require.NoError(t, err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		for _, other := range members[1:] {
			require.True(t, strings.Contains(string(text), `etcd_network_peer_round_trip_time_seconds_count{To="`+hex(other.ID())+`"} 1`), string(text))
		}
	})
}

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
