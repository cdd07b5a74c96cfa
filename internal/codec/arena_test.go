package codec

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Requests in an arena do not touch each other, however many they are, and show nothing of those before a Reset.
func TestArena(t *testing.T) {
	var a Arena
	rng := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{10, 2 * slabMax, 100} {
		var want, got []*pb.TxnRequest
		for i := range n {
			m := new(pb.TxnRequest)
			fill(rng, m.ProtoReflect(), 3)
			want, got = append(want, m), append(got, a.Txn())
			require.NoError(t, a.Unmarshal(marshal(t, m), got[i]))
		}
		for i := range want {
			require.True(t, proto.Equal(want[i], got[i]), "%v is not %v", got[i], want[i])
		}
		a.Reset()
	}
}

func TestArenaAllocatesOnlyWhatIsKept(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("key"), Value: []byte("value")}
	b := marshal(t, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: put.Key}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: put.Key}}}},
	})
	var a Arena
	require.Equal(t, 2.0, testing.AllocsPerRun(100, func() {
		require.NoError(t, a.Unmarshal(b, a.Txn()))
		a.Reset()
	}))
}
