package server

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A busy member writes runs of versions, which etcd does not read. One that was
// stopped leaves a row for each.
func TestStoppedMemberLeavesRowsOfEtcd(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const keys, rounds = 500, 3
		members := threeMembers(t)
		for range rounds {
			txn := &pb.TxnRequest{}
			for i := range keys {
				put := &pb.PutRequest{Key: fmt.Append(nil, i)}
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			}
			_, err := members[0].backend.Propose(t.Context(), state.Command{Kind: state.KindTxn, Request: txn})
			require.NoError(t, err)
		}
		rows := func(m *server) (n int) {
			db, err := bolt.Open(filepath.Join(m.cfg.DataDir, "member", "snap", "db"), 0, &bolt.Options{ReadOnly: true})
			require.NoError(t, err)
			defer db.Close()
			require.NoError(t, db.View(func(tx *bolt.Tx) error { n = tx.Bucket([]byte("key")).Stats().KeyN; return nil }))
			return n
		}
		require.NoError(t, members[1].node.Confirm(t.Context()))
		require.NoError(t, members[1].checkpointer.Save(t.Context()))
		require.NoError(t, members[0].Stop(t.Context()))
		members[1].Kill()
		require.Equal(t, keys*rounds, rows(members[0]))
		require.Less(t, rows(members[1]), keys*rounds)
	})
}
