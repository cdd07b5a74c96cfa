package compatibility_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// By default, a server accepts transactions of 128 operations and 1.5 MiB.
func TestBulkRequestsFitIntoTransactions(t *testing.T) {
	t.Parallel()
	name := strings.Repeat("n", 256)
	for _, kind := range kinds() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx := interoptest.Context(t)
			c := fixture.NewClient(t, interoptest.Start(t, kind, 1).Endpoints(), client.Config{})
			q, err := queue.Open[[]byte](ctx, c, name, queue.WithCodec(client.Raw()))
			require.NoError(t, err)
			total := 0
			for key, request := range map[string]struct {
				jobs, bytes int
				opts        []queue.EnqueueOption
			}{
				"full chunks":  {combined.BulkJobsMax, 512, nil},
				"large chunks": {64, 32 << 10, nil},
				"largest job":  {2, 1<<20 - 256, nil},
				"group":        {combined.BulkJobsMax, 512, []queue.EnqueueOption{queue.Group(name)}},
				"both limits":  {200, 11_300, []queue.EnqueueOption{queue.Tenant(name)}},
				"headers":      {200, 1, []queue.EnqueueOption{queue.Header("h", strings.Repeat("v", 16<<10-1))}},
			} {
				values := slices.Repeat([][]byte{make([]byte, request.bytes)}, request.jobs)
				ids, err := fixture.EnqueueBulk(ctx, q, key, values, request.opts...)
				require.NoError(t, err, key)
				again, err := fixture.EnqueueBulk(ctx, q, key, values, request.opts...)
				require.NoError(t, err, key)
				require.Equal(t, ids, again, key)
				total += request.jobs
			}
			stats, err := q.Stats(ctx)
			require.NoError(t, err)
			require.Equal(t, total, stats.Ready)
		})
	}
}
