package upgrade_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// The last release runs the jobs of a bulk request, and a job whose item has the hash of a long unique key.
func TestBulkJobsBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, _ program) {
		ctx := interoptest.Context(t)
		cluster := released.start(t, harness.Config{Members: 1})
		c := fixture.NewClient(t, cluster.Endpoints(), client.Config{})
		q, err := queue.Open[[]byte](ctx, c, "mail", queue.WithCodec(client.Raw()))
		require.NoError(t, err)
		_, err = q.Enqueue(ctx, []byte("keyed"), queue.Unique(strings.Repeat("k", 300)))
		require.NoError(t, err)
		want := []string{"keyed"}
		var values [][]byte
		for i := range 69 {
			want = append(want, strconv.Itoa(i))
			values = append(values, []byte(strconv.Itoa(i)))
		}
		ids, err := fixture.EnqueueBulk(ctx, q, "import", values)
		require.NoError(t, err)

		ran := released.run(t, cluster, "queue", "work", "mail", "--max=70", "--", "/bin/sh", "-c", `echo "$(cat)"`)
		require.ElementsMatch(t, want, strings.Fields(ran))
		again, err := fixture.EnqueueBulk(ctx, q, "import", values)
		require.NoError(t, err)
		require.Equal(t, ids, again)
		require.Contains(t, released.run(t, cluster, "queue", "stats", "mail", "--output=json"), `"ready":0`)
	})
}
