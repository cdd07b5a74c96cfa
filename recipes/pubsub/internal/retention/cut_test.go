package retention

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestCut(t *testing.T) {
	age := limits{Age: time.Second}
	for name, c := range map[string]struct {
		r    limits
		b    cutBounds
		want client.Revision
	}{
		"no limit":            {limits{}, cutBounds{until: 3, handled: 3}, 0},
		"down to the limit":   {limits{Messages: 20}, cutBounds{until: 3}, 1},
		"not below the limit": {limits{Messages: 21}, cutBounds{until: 3}, 0},
		"any limit suffices":  {limits{Messages: 21, Bytes: 100}, cutBounds{until: 3}, 2},
		"not the new records": {limits{Messages: 1}, cutBounds{until: 1}, 1},
		"handled":             {limits{Interest: true}, cutBounds{until: 3, handled: 2}, 2},
		"fresh":               {age, cutBounds{until: 3, hostTime: 9000, trustedTime: 9000}, 0},
		"unproven":            {age, cutBounds{until: 3, hostTime: 3000, trustedTime: 2000, guard: guardBounds{allowed: 3}}, 1},
		"expired":             {age, cutBounds{until: 3, hostTime: 3000, guard: guardBounds{allowed: 3, expired: 3}}, 2},
	} {
		h := history{&store.History{Segments: []store.Segment{
			{Until: 1, At: 1000, Messages: 10, Bytes: 100},
			{Until: 2, At: 2000, Messages: 10, Bytes: 100},
			{Until: 3, At: 3000, Messages: 10, Bytes: 100},
		}}}
		h.cut(c.r, c.b)
		require.Equal(t, c.want, h.Trimmed.Until, name)
	}
}

func TestRangesOmitLaterKeys(t *testing.T) {
	var kvs []client.KV
	for i, created := range []client.Revision{6, 1, 5, 7, 8, 2} {
		kvs = append(kvs, client.KV{Key: fmt.Sprint(i), CreateRevision: created})
	}
	require.Equal(t, []keyRange{{"1", "2\x00"}, {"5", "5\x00"}}, rangesUntil(kvs, 5))
	require.Empty(t, rangesUntil(kvs, 0))
}
