package state

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func placeOp(key string, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Lease: lease}}}
}

func TestLines(t *testing.T) {
	type ops = []*pb.RequestOp
	var long []ops
	for id := range int64(firstInLineKeys + 1) {
		long = append(long, ops{placeOp(fmt.Sprintf("l/%x", id+1), id+1)})
	}
	for name, test := range map[string]struct {
		revisions []ops // from 2 on
		inLine    int
		first     int64
	}{
		"nobody":             {[]ops{{placeOp("k/a", 10)}, {placeOp("l0", 10)}}, 0, 0},
		"by age":             {[]ops{{placeOp("k/a", 10)}, {placeOp("l/b", 11)}, {placeOp("l/a", 10)}, {placeOp("l/b", 11)}}, 2, 3},
		"off its lease":      {[]ops{{placeOp("l/a", 10)}, {placeOp("l/b", 11)}, {placeOp("l/a", 0)}}, 1, 0},
		"on another lease":   {[]ops{{placeOp("l/a", 11)}}, 0, 0},
		"behind nested keys": {[]ops{{placeOp("l/x/a", 10)}, {placeOp("l/b", 11)}}, 1, 0},
		"of one age":         {[]ops{{placeOp("l/a", 10), placeOp("l/b", 11)}}, 2, 0},
		"as many as it sees": {long[1:], inLineKeys, 2},
		"more":               {long, inLineKeys, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var commands []Command
			for id := range int64(len(long)) {
				commands = append(commands, Command{Kind: KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: id + 1, TTL: 60}})
			}
			for _, r := range test.revisions {
				commands = append(commands, Command{Kind: KindTxn, Request: &pb.TxnRequest{Success: r}})
			}
			m := New(Config{})
			for _, result := range m.Apply(1, 1, commands) {
				require.NoError(t, result.Err)
			}
			require.Equal(t, test.inLine, m.InLine(&pb.RangeRequest{Key: []byte("l/"), RangeEnd: []byte("l0")}))
			require.Equal(t, test.first, m.FirstInLine("l/"))
		})
	}
}

func TestJoinsLine(t *testing.T) {
	line := &pb.RangeRequest{Key: []byte("l/"), RangeEnd: []byte("l0"), SortTarget: pb.RangeRequest_CREATE}
	look := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: line}}
	joins := func(ops ...*pb.RequestOp) *pb.RangeRequest {
		return JoinsLine(&pb.TxnRequest{Compare: []*pb.Compare{{}}, Success: ops})
	}
	require.Same(t, line, joins(placeOp("l/a", 10), look))
	require.Nil(t, joins(placeOp("l/a.1", 10), look), "a semaphore's")
	require.Nil(t, joins(placeOp("l/read/a", 10), look), "a reader's")
	require.Nil(t, joins(placeOp("l/a", 10)))
	require.Nil(t, joins(nil, nil))
	require.Nil(t, JoinsLine(nil))
}
