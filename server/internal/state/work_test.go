package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

const workKeys = 10_000

// workFixture has workKeys keys below "k/".
func workFixture(t *testing.T, version ClusterVersion) *fixture {
	f, fill := newFixture(t), new(pb.TxnRequest)
	for i := range workKeys {
		fill.Success = append(fill.Success, opPut(fmt.Sprintf("k/%05d", i), "v"))
	}
	f.apply(Command{Kind: KindClusterVersion, Request: version}, Command{Kind: KindTxn, Request: fill})
	return f
}

func readAll(change func(*pb.RangeRequest)) *pb.RequestOp {
	q := &pb.RangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0"), Limit: 1}
	change(q)
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
}

func compareAll(c *pb.Compare) *pb.RequestOp {
	c.RangeEnd = []byte("k0")
	return opTxn(&pb.TxnRequest{Compare: []*pb.Compare{c}})
}

// Guarantee of server: Memory and load.
func TestTxnWorkIsLimited(t *testing.T) {
	const over = (TxnWork+txnPasses*workKeys)/workKeys + 1
	sorted := func(q *pb.RangeRequest) {
		q.SortTarget, q.SortOrder, q.Limit = pb.RangeRequest_MOD, pb.RangeRequest_DESCEND, 0
	}
	cases := map[string]struct {
		op      *pb.RequestOp
		times   int
		refused bool
	}{
		"compares":                   {compareAll(ifMod("k/", pb.Compare_GREATER, 0)), over, true},
		"compares at the limit":      {compareAll(ifMod("k/", pb.Compare_GREATER, 0)), over - 1, false},
		"compares that fail at once": {compareAll(ifMod("k/", pb.Compare_LESS, 0)), over, false},
		"compares of long values":    {compareAll(ifValue("k/", pb.Compare_NOT_EQUAL, strings.Repeat("v", 64<<10))), 8, true},
		"reads":                      {readAll(func(q *pb.RangeRequest) { q.Limit = 0 }), over, true},
		"pages":                      {readAll(func(*pb.RangeRequest) {}), over, false},
		"counts":                     {readAll(func(q *pb.RangeRequest) { q.Limit, q.CountOnly = 0, true }), over, false},
		"filtered pages":             {readAll(func(q *pb.RangeRequest) { q.MinModRevision = 9 }), over, true},
		"pages of an old revision":   {readAll(func(q *pb.RangeRequest) { q.Revision = 1 }), over, true},
		"sorts":                      {readAll(sorted), over / 4, true},
		"deletions":                  {opDelete("k/", "k0"), over, true},
		"deletions of a few keys":    {opDelete("k/", "k/00010"), over, false},
		"a branch that is not taken": {opTxn(&pb.TxnRequest{Failure: ops(opDelete("k/", "k0"))}), over, false},
	}
	for name, c := range testrun.Sample(cases, "compares", "compares at the limit", "pages", "deletions") {
		t.Run(name, func(t *testing.T) {
			f, rest := workFixture(t, ClusterVersion3), slices.Repeat(ops(c.op), c.times)
			r := &pb.TxnRequest{Success: ops(opPut("x", ""), opTxn(&pb.TxnRequest{Success: rest}))}
			var want error
			if c.refused {
				want = ErrTxnWork
				require.Greater(t, f.m.View().Work(r, TxnWork), int64(TxnWork))
			}
			require.Equal(t, want, f.m.View().CheckWork(r))
			if IsReadOnly(&pb.TxnRequest{Success: rest}) {
				_, err := f.m.View().TxnWithin(&pb.TxnRequest{Success: rest}, nil)
				require.Equal(t, want, err)
			}
			for _, unanswered := range []bool{true, false} {
				require.Equal(t, want, f.apply(Command{Kind: KindTxn, Request: r, Unanswered: unanswered})[0].Err)
				require.Equal(t, c.refused, f.m.View().Get("x") == nil)
			}
		})
	}
}

func TestTxnWorkCountsTheKeysThatItPuts(t *testing.T) {
	for prefix, want := range map[string]error{"k/": ErrTxnWork, "other/": nil} {
		f, r := newFixture(t), new(pb.TxnRequest)
		f.try(KindClusterVersion, ClusterVersion3)
		for i := range 3000 {
			r.Success = append(r.Success, opPut(fmt.Sprint(prefix, i), ""), readAll(func(q *pb.RangeRequest) { q.MinModRevision = 9 }))
		}
		require.Equal(t, want, f.m.Apply(9, 1, []Command{{Kind: KindTxn, Request: r}})[0].Err, prefix)
	}
}

func TestTxnWorkIsNotLimitedBesideOlderMembers(t *testing.T) {
	f := workFixture(t, ClusterVersion2)
	r := &pb.TxnRequest{Success: slices.Repeat(ops(opDelete("k/", "k0")), 1000)}
	require.NoError(t, f.try(KindTxn, r).Err)
}
