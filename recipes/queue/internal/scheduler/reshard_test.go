package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// After two reshardings only the groups with older jobs wait, and they continue soon after those have ended. The world
// checks the order, and that no job waits beside a free slot.
//
// Guarantee of recipes/queue: Resharding.
func TestReshardHoldsOnlyGroupsWithOldJobs(t *testing.T) {
	w := newWorld(1, 2, Config{})
	for range 3 {
		w.boot(&node{slots: 4}, Rate{})
	}
	w.enqueue(0, 10*60_000, false, &task{takes: 1})
	w.enqueue(0, 60_000, false, &task{takes: 1, group: "delayed"})
	w.enqueue(0, 0, false, &task{takes: 1, group: "failing", failures: 2, backoff: 20_000}, &task{takes: 30_000, group: "long"})
	for i, shards := range []int{3, 5} {
		w.after(int64(1+i)*5000, func() {
			w.reshard(shards)
			for _, group := range []string{"delayed", "failing", "long", "new", fmt.Sprint("new", i)} {
				w.enqueue(0, 0, false, &task{takes: 10, group: group})
			}
		})
	}
	w.run()
	w.checkEmpty()
	require.Empty(t, w.failure)
}

// An old shard is read once, however many groups ask and however long one of them waits. If it has more groups than a
// worker remembers, it is read again for the groups that come later.
func TestOldShardIsReadWithinBounds(t *testing.T) {
	const old, waitFor = 300, 10 * 60_000
	all := []int{1, 1024} // with 1024, a worker remembers 64 groups of each
	for _, shards := range testrun.Size(all[:1], all, all) {
		w := newWorld(1, shards, Config{})
		var groups []string
		for i := 0; len(groups) < old+20; i++ {
			if group := fmt.Sprint("g", i); w.conf.Home(group) == 0 {
				groups = append(groups, group)
			}
		}
		for _, group := range groups[:old] {
			w.enqueue(0, waitFor, false, &task{takes: 1, group: group})
		}
		w.reshard(1)
		o := &oldShards{}
		n := w.boot(&node{slots: 16}, Rate{})
		n.later(10, func() { // other workers have the empty old shards
			for _, s := range n.x.shards[1:shards] {
				s.retired = true
			}
			o = &n.x.env.oldShards
		})
		w.after(5000, func() {
			w.scanned = 0
			w.enqueue(0, 0, false, &task{takes: 1, group: groups[old-1]})
		})
		for i, group := range groups[old:] {
			w.after(int64(10+i)*1000, func() { w.enqueue(0, 0, false, &task{takes: 1, group: group}) })
		}
		w.after(waitFor-1000, func() {
			require.Len(t, w.tasks, old+1)
			require.LessOrEqual(t, len(o.scans[0].newest), min(old+1, oldGroupsMax/shards))
			t.Logf("%d shards: %d keys", shards, w.scanned)
			require.Less(t, w.scanned, map[int]int{1: 3, 1024: 3 * 21}[shards]*old)
		})
		w.run()
		require.Empty(t, w.failure)
		require.Empty(t, w.tasks)
	}
}

// The worker has not seen the cancellation. The job's group may have gone on in a new shard.
func TestCanceledJobOfAnOldShardDoesNotStart(t *testing.T) {
	st, s := manyJobs(1, func(_ int, it *schema.Item) { it.Group = "g" })
	s.env.oldShards.configure([]schema.Span{{First: 0, Shards: 1}})
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(st.list(schema.ItemPrefix)[0].Key)}})
	require.Empty(t, startAll(st, s, 1))
	require.Empty(t, st.list(schema.ClaimPrefix))
}
