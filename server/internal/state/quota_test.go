package state

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

func setQuota(prefix string, limit int64) Command {
	return Command{Kind: KindQuotaSet, Request: &latchkeyv1.SetQuotaRequest{Prefix: []byte(prefix), Limit: limit}}
}

func removeQuota(prefix string) Command {
	return Command{Kind: KindQuotaRemove, Request: &latchkeyv1.RemoveQuotaRequest{Prefix: []byte(prefix)}}
}

func withQuotas(t *testing.T) *fixture {
	f := newFixture(t)
	f.try(KindClusterVersion, ClusterVersion5)
	return f
}

// putSized is a put whose key then takes exactly that many bytes.
func putSized(key string, size int) Command {
	return Command{Kind: KindPut, Request: &pb.PutRequest{Key: []byte(key), Value: make([]byte, size-len(key)-256)}}
}

func fromReserve(c Command) Command {
	c.PrefixReserve = true
	return c
}

func (f *fixture) errOf(c Command) error { return f.apply(c)[0].Err }

func TestQuotaCountsATransactionAsAWhole(t *testing.T) {
	for name, c := range map[string]struct {
		ops      []*pb.RequestOp
		refusing string
	}{
		"a move":                       {ops(opPut("a/3", "v"), opDelete("a/1", "")), ""},
		"a move that grows":            {ops(opPut("a/3", "vv"), opDelete("a/1", "")), "a/"},
		"one key shrinks for another":  {ops(opPut("a/1", "vv"), opPut("a/2", "")), ""},
		"a deletion in another prefix": {ops(opPut("a/3", "v"), opDelete("b/1", "")), "a/"},
		"a key that is deleted twice":  {ops(opDelete("a/1", ""), opDelete("a/", "a/2"), opPut("a/3", "v"), opPut("a/4", "v")), "a/"},
		"a nested put":                 {ops(opPut("b/2", "v"), opTxn(&pb.TxnRequest{Success: ops(opPut("a/3", ""))})), "a/"},
		"a branch that is not taken":   {ops(opTxn(&pb.TxnRequest{Failure: ops(opPut("a/3", ""))})), ""},
		"a move into an inner prefix":  {ops(opDelete("a/", "a/3"), opPut("a/in/1", "")), "a/in/"},
	} {
		t.Run(name, func(t *testing.T) {
			f := withQuotas(t)
			f.put("a/1=v", "a/2=v", "b/1=v")
			f.apply(setQuota("a/", 520), setQuota("a/in/", 1))
			before := f.m.fingerprint()
			txn := Command{Kind: KindTxn, Request: &pb.TxnRequest{Success: c.ops}}
			predicted := f.m.QuotaRefusal(&txn)
			err := f.errOf(txn)
			require.Equal(t, predicted, err)
			if c.refusing == "" {
				require.NoError(t, err)
				return
			}
			var refusal *QuotaError
			require.ErrorAs(t, err, &refusal)
			require.Equal(t, c.refusing, refusal.Quota.Prefix)
			require.Equal(t, before, f.m.fingerprint())
		})
	}
}

// Guarantee of server: Prefix quotas.
func TestReserveOfAPrefixIsBounded(t *testing.T) {
	const mib = 1 << 20
	f := withQuotas(t)
	f.apply(putSized("a/backlog", 6*mib), setQuota("a/", mib))
	require.ErrorIs(t, f.errOf(putSized("a/lock", 300)), ErrNoSpace)
	require.NoError(t, f.errOf(fromReserve(putSized("a/lock", 3*mib))), "the reserve begins at the usage when the limit was set")
	require.ErrorIs(t, f.errOf(fromReserve(putSized("a/lock", 3*mib+1))), ErrNoSpace)

	f.apply(setQuota("a/", mib))
	require.ErrorIs(t, f.errOf(fromReserve(putSized("a/lock", 3*mib+1))), ErrNoSpace, "the same limit does not renew it")

	f.delete("a/backlog", "a/lock")
	fromHalf := func(c Command) Command {
		c.HalfReserve = true
		encoded, err := fromReserve(c).Encode()
		require.NoError(t, err)
		c, err = DecodeCommand(encoded)
		require.NoError(t, err)
		return c
	}
	require.NoError(t, f.errOf(fromHalf(putSized("a/lock", 3*mib))))
	require.ErrorIs(t, f.errOf(fromHalf(putSized("a/lock", 3*mib+1))), ErrNoSpace)
	require.NoError(t, f.errOf(fromReserve(putSized("a/lock", 4*mib))))
	require.ErrorIs(t, f.errOf(fromReserve(putSized("a/lock", 4*mib+1))), ErrNoSpace, "once the backlog is gone, it begins at the limit")

	f.grant(1)
	leased := func(size int, others ...*pb.RequestOp) Command {
		put := opPut("a/leased", strings.Repeat("x", size-len("a/leased")-256))
		put.GetRequestPut().Lease = 1
		return fromReserve(Command{Kind: KindTxn, Request: &pb.TxnRequest{Success: append(others, put)}})
	}
	require.ErrorIs(t, f.errOf(leased(300, opTxn(&pb.TxnRequest{Success: ops(opPut("a/plain", ""))}))), ErrNoSpace)
	require.NoError(t, f.errOf(leased(mib)), "the last quarter is for keys with a lease")
	require.ErrorIs(t, f.errOf(leased(mib+1)), ErrNoSpace)

	f.apply(setQuota("a/", math.MaxInt64))
	require.NoError(t, f.errOf(fromReserve(putSized("a/lock", 6*mib))))
}

func TestInvalidQuotasAreRefused(t *testing.T) {
	require.ErrorIs(t, newFixture(t).errOf(setQuota("a/", 1)), ErrCommand)
	f := withQuotas(t)
	for _, c := range []Command{setQuota("", 1), setQuota("a/", 0), setQuota("a/", -1), setQuota(strings.Repeat("a", 1025), 1)} {
		require.ErrorIs(t, f.errOf(c), ErrQuotaInvalid)
	}
	var most []Command
	for i := range 1024 {
		most = append(most, setQuota(fmt.Sprint(i), 1))
	}
	f.apply(most...)
	require.Len(t, f.m.Quotas(), 1024)
	require.ErrorIs(t, f.errOf(setQuota("a/", 1)), ErrQuotaInvalid)
	require.NoError(t, f.errOf(setQuota("7", 2)), "a limit can still be changed")
}

func TestRestoredQuotasHaveNoEffectBelowClusterVersion5(t *testing.T) {
	l := NewLoader(Config{})
	require.NoError(t, l.Quotas([]Quota{{Prefix: "a/", Limit: 300}}))
	m, err := l.Finish(0, 0, firstRevision, neverCompacted)
	require.NoError(t, err)
	restored := &fixture{T: t, m: m}
	older := newFixture(t)
	for _, f := range []*fixture{restored, older} {
		f.try(KindClusterVersion, ClusterVersion4)
		require.NoError(t, f.errOf(putSized("a/1", 1000)))
	}
	require.Equal(t, older.m.fingerprint(), m.fingerprint())
	require.Nil(t, m.TakeChanges().Quotas)

	restored.try(KindClusterVersion, ClusterVersion5)
	require.Equal(t, &[]Quota{{Prefix: "a/", Limit: 300, Excess: 700, Used: 1000}}, m.TakeChanges().Quotas)
	require.ErrorIs(t, restored.errOf(putSized("a/2", 300)), ErrNoSpace)
	require.NotEqual(t, older.m.fingerprint(), m.fingerprint())
}
