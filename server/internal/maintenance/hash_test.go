package maintenance

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestHashEndsWithItsCaller(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	require.NoError(t, checkpoint.Create(path, checkpoint.Meta{ClusterID: 1, MemberID: 1}, nil))
	file, err := checkpoint.Open(path)
	require.NoError(t, err)
	defer file.Close()
	m, err := file.Load(state.Config{})
	require.NoError(t, err)
	m.Apply(1, 1, []state.Command{{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("a")}}})
	require.NoError(t, file.Save(m.TakeChanges(), replica.ConfState(m.Voters())))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = file.HashKV(ctx, 0, keptIn(m.View()))
	require.ErrorIs(t, err, context.Canceled)
	_, err = file.Hash(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, file.Damage())
}

// While a received checkpoint is installed, the file is ahead of what the member shows.
// A hash of both would be wrong, and a member whose hash is wrong is taken for damaged.
func TestHashWhileACheckpointIsInstalled(t *testing.T) {
	m := state.New(state.Config{})
	kept := keptIn(m.View())
	_, err := kept(m.CompactRevision(), m.Revision())
	require.NoError(t, err)
	_, err = kept(m.CompactRevision(), m.Revision()+1)
	require.ErrorIs(t, err, errHashMoved)
}
