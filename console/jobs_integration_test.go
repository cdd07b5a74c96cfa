//go:build integration

package console

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestSearchThroughALargeQueueIsBounded(t *testing.T) {
	n, r := testrun.Size(searchRowsMax+2000, searchRowsMax+2000, 200_000), newQueueRig(t)
	filler := strings.Repeat("x", 200)
	batch := slices.Repeat([]queue.Item[queue.Task]{{Value: task("mail", filler)}}, 80)
	for range n / len(batch) {
		_, err := r.q.EnqueueBatch(t.Context(), batch...)
		require.NoError(t, err)
	}
	needle := r.enqueue("mail", "needle")
	r.page("queue?name=q")

	var found []string
	var page string
	var before, after runtime.MemStats
	for next := []string{"queue?name=q&q=needle"}; len(next) > 0; next = submatches(`rel="next" href="([^"]*)"`, page) {
		runtime.ReadMemStats(&before)
		began := time.Now()
		page = r.page(next[0])
		runtime.ReadMemStats(&after)
		t.Logf("%v and %d MiB of allocations, the server's included", time.Since(began), (after.TotalAlloc-before.TotalAlloc)>>20)
		require.Less(t, time.Since(began), 10*searchTimeMax)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(searchRowsMax*16<<10), "a page allocates no more in a larger queue")
		require.Regexp(t, `Searched [\d,]+( so far|, to the end)`, page)
		found = append(found, submatches(`<tr data-key="([^"]*)"`, page)...)
	}
	require.Contains(t, page, "Searched "+count(n+1)+", to the end")
	require.Equal(t, []string{needle}, found)
	require.Equal(t, []string{needle}, r.list("", queue.ID(needle).Short()))
}
