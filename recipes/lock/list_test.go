package lock_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// The store has more keys than any limit, and more data than fits in a response. The sample fills more than a page.
func TestListInALargeStore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const batch = 5000
		c, ctx := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.MaxTxnOps, c.Limits.ResponseBytes = batch, 16<<20
		})).Client(), t.Context()
		var puts []client.Op
		for i := range testrun.Size(11_000, 101_000, 101_000) {
			puts = append(puts, client.OpPut(fmt.Sprintf("m/%06d", i), nil))
		}
		for ops := range slices.Chunk(puts, batch) {
			_, err := c.Txn().Then(ops...).Commit(ctx)
			require.NoError(t, err)
		}
		for i := range 12 {
			_, err := c.Put(ctx, fmt.Sprint("a/", i), make([]byte, 1<<20))
			require.NoError(t, err)
		}
		want := []string{"b", testrun.Size("m/005000x", "m/050000x", "m/050000x")}
		for i := range 70 {
			want = append(want, fmt.Sprintf("z/%02d", i))
		}
		for names := range slices.Chunk(want, 40) {
			_, err := lock.AcquireAll(ctx, c, names)
			require.NoError(t, err)
		}
		var got []string
		for info, err := range lock.List(ctx, c, "") {
			require.NoError(t, err)
			require.NotEmpty(t, info.Holders[0].Owner)
			got = append(got, info.Name)
		}
		require.Equal(t, want, got)
	})
}
