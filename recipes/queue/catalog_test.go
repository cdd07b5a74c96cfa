package queue_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestListSearchesManyQueuesInOneRequest(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const jobs = 120
		var traffic fixture.Traffic
		c, _ := r.ClientWith(traffic.Config())
		names := []string{"a", "a-", "a/b", "a/b/c", "a/mm", "a/z", "a0", "ä", "~"}
		for i := range 200 {
			names = append(names, fmt.Sprintf("customer-%d", i))
		}
		for _, name := range names {
			_, err := queue.Open[string](t.Context(), c, name)
			require.NoError(t, err)
			fill := c.Namespace("q/" + name + "/").Txn()
			for i := range jobs / 2 {
				fill.Then(client.OpPut(fmt.Sprint("i/0000/00/", i), nil), client.OpPut(fmt.Sprint("x/", i), nil))
			}
			_, err = fill.Commit(t.Context())
			require.NoError(t, err)
		}
		for i := range 20 { // keys of no queue
			_, err := c.Put(t.Context(), "q/"+string([]byte{0xff, byte(i * 13)}), nil)
			require.NoError(t, err)
		}
		traffic.Requests.Store(0)
		traffic.Keys.Store(0)
		listed, err := queue.List(t.Context(), c)
		require.NoError(t, err)
		slices.Sort(names)
		require.Equal(t, names, listed)
		require.Less(t, traffic.Requests.Load(), int64(len(names)/2))
		require.Less(t, traffic.Keys.Load(), int64(len(names)*jobs/2))
	})
}
