package state

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// Guarantee of server: Prefix quotas.
func TestQuotasAgreeWithModel(t *testing.T) {
	runs := testrun.Size(10, 25, 25)
	met := tally{}
	for seed := range uint64(runs) {
		t.Logf("seed %d", seed)
		r := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t, func(n int, _ string) int { return r.IntN(n) }, met)
		w.index++
		for _, m := range []*Machine{w.m, w.twin} {
			m.Apply(w.index, 3, []Command{{Kind: KindClusterVersion, Request: ClusterVersion5}})
		}
		w.run(250)
	}
	for _, what := range []string{ErrNoSpace.Error(), ErrQuotaNotFound.Error(), "*latchkeyv1.RemoveQuotaResponse"} {
		require.Greater(t, met[what], runs, "%s happened too seldom: %v", what, met)
	}
}

// commandWithQuotas has prefixes that nest, and limits at which one byte decides.
func (w *world) commandWithQuotas() Command {
	prefix := pick(w, "prefix", "a", "aa", "ab", "b", "b\x00", "\x00", "\xff")
	switch w.pick(16, "quota") {
	case 0, 1, 2:
		return setQuota(prefix, pick[int64](w, "limit", 1, 258, 259, 517, 518, 777))
	case 3:
		return removeQuota(prefix)
	default:
		c := w.command()
		c.PrefixReserve = w.seldom("reserve")
		return c
	}
}

// usage counts the keys below a prefix.
func (m *model) usage(prefix string) (n int64) {
	for _, k := range m.keysAt(m.rev) {
		if strings.HasPrefix(k.key, prefix) {
			n += int64(len(k.key) + len(k.value) + 256)
		}
	}
	return n
}

// applyWithQuotas applies a command, counts the usage again, and takes the command back if it has passed a limit. The
// model's few keys never use up a reserve.
func (m *model) applyWithQuotas(c Command) (proto.Message, error) {
	switch r := c.Request.(type) {
	case *latchkeyv1.SetQuotaRequest:
		m.limits[string(r.Prefix)] = r.Limit
		return &latchkeyv1.SetQuotaResponse{}, nil
	case *latchkeyv1.RemoveQuotaRequest:
		if m.limits[string(r.Prefix)] == 0 {
			return nil, ErrQuotaNotFound
		}
		delete(m.limits, string(r.Prefix))
		return &latchkeyv1.RemoveQuotaResponse{}, nil
	case *pb.PutRequest, *pb.TxnRequest:
		before := *m
		response, err := m.apply(c)
		for prefix, limit := range m.limits {
			if !c.PrefixReserve && m.usage(prefix) > max(limit, before.usage(prefix)) {
				*m = before
				return nil, ErrNoSpace
			}
		}
		return response, err
	default:
		return m.apply(c)
	}
}

func (w *world) compareQuotas() {
	require.Len(w, w.m.Quotas(), len(w.model.limits))
	for i, prefix := range slices.Sorted(maps.Keys(w.model.limits)) {
		got := w.m.Quotas()[i]
		got.Excess = 0 // the digests compare it
		require.Equal(w, Quota{Prefix: prefix, Limit: w.model.limits[prefix], Used: w.model.usage(prefix)}, got)
	}
}
