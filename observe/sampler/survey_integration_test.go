//go:build integration

package sampler

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestSizes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		type keys struct {
			format   string
			n, bytes int
		}
		layouts := map[string][]keys{
			"exact/":  {{"a%d", 10, 1000}, {"b/%d", 10, 3}},
			"hidden/": {{"data/%06d", 6000, 5}, {"q/mail/i/0000/00/%016x", 120, 100_000}, {"user/%d/name", 1000, 10}},
			"flat/":   {{"%05d", 3000, 1}, {"blob-%d", 40, 50_000}, {"tiny-%x", 3000, 20}},
			"empty/":  nil,
		}
		c, bytes := metered(t, cluster)
		s := start(t, c, Config{Interval: time.Hour})
		s.recordOnce()
		for prefix, layout := range layouts {
			for _, k := range layout {
				putMany(t, cluster.Client(), prefix+k.format, k.n, strings.Repeat("x", k.bytes))
			}
			all, err := cluster.Client().Get(ctx, prefix, client.Prefix())
			require.NoError(t, err)
			var want int64
			for _, kv := range all.KVs {
				want += int64(len(kv.Key) + len(kv.Value) + keyOverhead)
			}
			bytes.Store(0)
			sizes, err := s.Sizes(ctx, prefix)
			require.NoError(t, errors.Join(err, sizes[0].Err))
			require.Less(t, bytes.Load(), int64(2*sizeBytes), prefix)
			require.Equal(t, all.Count, sizes[0].Keys, prefix)
			require.Equal(t, all.Count > sizeValues, sizes[0].Estimated, prefix)
			if sizes[0].Estimated {
				require.InEpsilon(t, want, sizes[0].Bytes, 0.05, prefix)
			} else {
				require.Equal(t, want, sizes[0].Bytes, prefix)
			}
		}
	})
}
