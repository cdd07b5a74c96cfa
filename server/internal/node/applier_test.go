package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// What the loop applies itself touches single keys, and reads ranges of the
// present that have few.
func TestShortCommands(t *testing.T) {
	m := state.New(state.Config{})
	var puts []state.Command
	for i := range shortKeys {
		puts = append(puts, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: fmt.Appendf(nil, "many/%03d", i)}})
	}
	puts = append(puts, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("few/1")}})
	m.Apply(1, 1, puts)
	a := &applier{store: NewStore(m)}

	get := func(from, to string, rev int64) *pb.RequestOp {
		r := &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(to), Revision: rev}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	txn := func(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Failure: ops} }
	nest := func(ops ...*pb.RequestOp) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn(ops...)}}
	}
	half := nest(slices.Repeat([]*pb.RequestOp{get("a", "", 0)}, shortOps/2)...)
	for name, test := range map[string]struct {
		request *pb.TxnRequest
		want    bool
	}{
		"nothing":                  {txn(), true},
		"one key":                  {txn(get("many/001", "", 0)), true},
		"one key of the past":      {txn(get("many/001", "", 2)), false},
		"a range with few keys":    {txn(get("few/", "few0", 0)), true},
		"a range with many":        {txn(get("many/", "many0", 0)), false},
		"most of them":             {txn(get("many/001", "many0", 0)), true},
		"most of them, twice":      {txn(get("many/001", "many0", 0), get("many/", "many/002", 0)), false},
		"a range of the past":      {txn(get("few/", "few0", 2)), false},
		"a compare of few keys":    {&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("few/"), RangeEnd: []byte("few0")}}}, true},
		"a compare of many":        {&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("many/"), RangeEnd: []byte("many0")}}}, false},
		"a transaction inside one": {txn(nest(get("few/", "few0", 0))), true},
		"many keys inside":         {txn(nest(get("many/", "many0", 0))), false},
		"many operations inside":   {txn(half, half), false},
	} {
		t.Run(name, func(t *testing.T) {
			commands := [][]state.Command{{{Kind: state.KindTxn, Request: test.request}}}
			require.Equal(t, test.want, a.short(commands))
		})
	}
}

// A read goes on once those who follow what is applied were told of it: it may be
// what the renewal of a lease waits for that the same batch has granted.
func TestReadsGoOnAfterFollowers(t *testing.T) {
	a, read := idleNode(t, nil).applier, newOutcome(nil)
	told := false
	a.published = func(b Batch) {
		a.store.wake(b.Index, []any{&read}, nil) // the loop's, in the meantime
		require.False(t, read.finished.Load())
		told = true
	}
	require.NoError(t, a.applyPart(&replica.Apply{Entries: []replica.Entry{{Index: 2, Term: 1}}}))
	require.True(t, told)
	require.True(t, read.finished.Load())
}

// Heartbeats would wait while the loop copies and checksums the values.
func TestLoopLeavesLargeValuesToTheApplier(t *testing.T) {
	half := replica.Entry{Commands: [][]byte{make([]byte, shortBytes/2)}}
	require.True(t, few(&replica.Apply{Entries: []replica.Entry{half, half}}))
	require.False(t, few(&replica.Apply{Entries: []replica.Entry{half, half, half}}))
}
