package state

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// putKeys writes the keys k000 and so on in one revision.
func (f *fixture) putKeys(n int) {
	txn := new(pb.TxnRequest)
	for i := range n {
		txn.Success = append(txn.Success, opPut(fmt.Sprintf("k%03d", i), ""))
	}
	do[*pb.TxnResponse](f, KindTxn, txn)
}

func TestCountAtOldRevisions(t *testing.T) {
	f := newFixture(t)
	f.putKeys(50)
	f.delete("k001", "k002", "k049")
	f.put("a", "k", "k001", "k001", "k003", "k100", "l")
	f.delete("a", "k100", "l")
	do[*pb.TxnResponse](f, KindTxn, &pb.TxnRequest{Success: ops(opPut("k200", ""), opDelete("k045", "\x00"))})
	for rev := int64(1); rev <= f.m.View().Revision(); rev++ {
		for _, end := range []string{"", "l", "\x00"} {
			q := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte(end), Revision: rev}
			want := len(f.read(q).Kvs)
			q.Limit = 1
			require.EqualValues(t, want, f.read(q).Count, "%v", q)

			short := *f.m.View()
			short.reader.history.first = rev + 2
			res, err := short.Range(q)
			require.NoError(t, err)
			require.EqualValues(t, want, res.Count, "with incomplete events: %v", q)
		}
	}

	q := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Revision: 2, CountOnly: true}
	count := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
	res := do[*pb.TxnResponse](f, KindTxn, &pb.TxnRequest{Success: ops(opDelete("k010", ""), count)})
	require.EqualValues(t, 50, res.Responses[1].GetResponseRange().Count, "after a write of the same transaction")
}

func TestRecentReadVisitsNoKeyBeyondItsLimit(t *testing.T) {
	f := newFixture(t)
	f.putKeys(50)
	f.put("other")
	f.m.View().Get("k040").Mod = math.MaxInt64 // a walk that visits this key does not count it
	require.EqualValues(t, 50, f.read(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Revision: 2, Limit: 10}).Count)
	require.EqualValues(t, 50, f.read(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Revision: 2, CountOnly: true}).Count)
}
