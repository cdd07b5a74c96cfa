package datadir

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// The WAL of followerWithTail: its puts and their term, and a vote in a later term.
const (
	tailPuts         = 5
	tailTerm  uint64 = 2
	votedTerm uint64 = 4
	votedFor  uint64 = 3
)

// followerWithTail opens the directory of one of three voters, whose WAL has puts of "k" above its commit index.
func followerWithTail(t *testing.T) (*Dir, Config) {
	t.Helper()
	seed := Seed{Identity: wal.Identity{ClusterID: 9, MemberID: 1}, Members: []state.Member{{ID: 1}, {ID: 2}, {ID: 3}}}
	c := Config{
		Path:      t.TempDir(),
		Bootstrap: func([]state.Member) (Seed, error) { return seed, nil },
		Logger:    slog.New(slog.DiscardHandler),
	}
	d, _, err := Open(c)
	require.NoError(t, err)
	put, err := state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k")}}.Encode()
	require.NoError(t, err)
	const first uint64 = identity.BootIndex + 1
	b := wal.Batch{HardState: &raftpb.HardState{Term: new(votedTerm), Vote: new(votedFor), Commit: new(first)}}
	for i := range uint64(tailPuts) {
		data := replica.EncodeBatch(replica.Batch{Origin: 1, Sequence: i + 1, Term: tailTerm, Commands: [][]byte{put}})
		b.Entries = append(b.Entries, &raftpb.Entry{Index: new(first + i), Term: new(tailTerm), Data: data})
	}
	require.NoError(t, d.WAL.Append(b, true))
	return d, c
}

// The member ends after a received checkpoint has replaced its own, and before the WAL is reset. The next start drops
// the old entries and keeps the term and the vote, and so does the start after that.
func TestStartCompletesAnInterruptedInstall(t *testing.T) {
	t.Parallel()
	const term = tailTerm + 1
	for name, index := range map[string]uint64{"a shorter WAL": 20, "a longer WAL of an earlier term": 4} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, c := followerWithTail(t)
			meta := d.Checkpoint.Meta()
			meta.Index = index
			meta.Term = term
			received := d.Received.path(index)
			require.NoError(t, checkpoint.Create(received, meta, []state.Member{{ID: 1}, {ID: 2}, {ID: 3}}))
			require.NoError(t, d.Checkpoint.Install(received))
			require.NoError(t, d.Close())

			made, err := Backup(c.Path, filepath.Join(t.TempDir(), "snapshot.db"))
			require.NoError(t, err)
			require.Zero(t, made.Replayed, "a backup leaves the old entries out too")

			for appended := range uint64(2) {
				d, rec, err := Open(c)
				require.NoError(t, err)
				require.True(t, rec.Log.Continues())
				require.Equal(t, index+appended, rec.LastIndex())
				require.Equal(t, index, rec.CommitIndex())
				require.Equal(t, votedTerm, rec.Log.HardState.GetTerm())
				require.Equal(t, votedFor, rec.Log.HardState.GetVote())
				next := &raftpb.Entry{Index: new(rec.LastIndex() + 1), Term: new(votedTerm)}
				require.NoError(t, d.WAL.Append(wal.Batch{Entries: []*raftpb.Entry{next}}, true))
				require.NoError(t, d.Close())
			}
		})
	}
}

func TestForcedStartKeepsEntriesAboveTheCommitIndex(t *testing.T) {
	t.Parallel()
	d, c := followerWithTail(t)
	require.NoError(t, d.Close())
	c.Force = func(identity.Self) error { return nil }
	d, rec, err := Open(c)
	require.NoError(t, err)
	require.Len(t, rec.Machine.Members(), 1)
	got, err := rec.Machine.View().Range(&pb.RangeRequest{Key: []byte("k")})
	require.NoError(t, err)
	require.Len(t, got.Kvs, 1)
	require.EqualValues(t, tailPuts, got.Kvs[0].Version)
	require.NoError(t, d.Close())
}

func TestBackupKeepsEntriesAboveTheCommitIndex(t *testing.T) {
	t.Parallel()
	d, c := followerWithTail(t)
	require.NoError(t, d.Close())
	made, err := Backup(c.Path, filepath.Join(t.TempDir(), "snapshot.db"))
	require.NoError(t, err)
	require.EqualValues(t, 1+tailPuts, made.Snapshot.Revision)
}
