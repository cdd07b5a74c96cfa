package sim

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Each case puts a key into an empty prefix.
func TestQuotaOracleJudgesWrites(t *testing.T) {
	const key = teamRoot + "k"
	const size = int64(len(key) + keyOverheadBytes)
	for name, c := range map[string]struct {
		limit                            int64
		reserve, refused, written, wrong bool
	}{
		"written up to the limit":     {limit: size, written: true},
		"written past the limit":      {limit: size - 1, written: true, wrong: true},
		"written into the reserve":    {limit: size - 1, reserve: true, written: true},
		"refused past the limit":      {limit: size - 1, refused: true},
		"refused at the limit":        {limit: size, refused: true, wrong: true},
		"refused despite the reserve": {limit: size - 1, reserve: true, refused: true, wrong: true},
		"refused and written":         {limit: size - 1, refused: true, written: true, wrong: true},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQuotaOracle(new(sim))
			q.limits[teamRoot] = c.limit
			before := maps.Clone(q.keys)
			if c.written {
				q.keys.put(key, nil)
			}
			var err error
			if c.refused {
				err = &state.QuotaError{Quota: state.Quota{Prefix: teamRoot, Limit: c.limit}}
			}
			put := state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte(key)}, PrefixReserve: c.reserve}
			v := caught(func() { q.judge(put, err, before) })
			require.Equal(t, c.wrong, v != nil, "%v", v)
		})
	}
}
