package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// manyJobs returns a store with a shard that has so many items, and the shard, taken.
func manyJobs(n int, change func(i int, it *schema.Item)) (*store, *Shard) {
	st := newStore()
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.MarkKey(0, 0), []byte(schema.Bound(0))), schema.Put(schema.WorkerKey("a"), nil), schema.Put(schema.WorkerKey("b"), nil)}})
	for i := range n {
		record := fmt.Sprintf("%s-00000001-%012x", schema.Bound(1), i)
		it := &schema.Item{Job: schema.JobID(0, 0, record)}
		change(i, it)
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.ItemKey(0, 0, record), it.Encode())}})
	}
	s := onlyShard("a", Limits{Crashes: 5})
	s.take(schema.Token{}, false)
	quiesce(st, s, 0)
	return st, s
}

// free returns the capacity of an idle worker.
func free() *capacity { return &capacity{slots: 1000, suspect: true} }

// always is a rate without a limit.
func always() bool { return true }

// startAll starts all that can be started now.
func startAll(st *store, s *Shard, budget int) (out []Job) {
	quiesce(st, s, budget)
	for j, ok := s.start(free(), always); ok; j, ok = s.start(free(), always) {
		out = append(out, j)
	}
	return out
}

func pairs(bytes int) func(int, *schema.Item) {
	return func(_ int, it *schema.Item) {
		it.Chunk, it.Payload = 2, schema.Pack([][]byte{make([]byte, bytes), make([]byte, bytes)})
	}
}

// However many jobs are claimed and end at once, the server accepts every transaction.
func TestTransactionsStayWithinServerLimits(t *testing.T) {
	const n = 200
	for name, c := range map[string]struct {
		change func(i int, it *schema.Item)
		end    End
		left   int // items
	}{
		"unique until done":    {func(i int, it *schema.Item) { it.Unique = fmt.Sprint(i) }, End{}, 0},
		"unique until started": {func(i int, it *schema.Item) { it.Unique, it.AtStart = fmt.Sprint(i), true }, End{}, 0},
		"chunks that are done": {pairs(1), End{}, 0},
		"chunks that fail":     {pairs(30 << 10), End{Kind: Retry, At: 1000}, 2 * n},
	} {
		t.Run(name, func(t *testing.T) {
			st, s := manyJobs(n, c.change)
			want := 0
			for _, kv := range st.list(schema.ItemPrefix) {
				it, err := schema.DecodeItem(kv)
				require.NoError(t, err)
				want += it.Jobs()
				if it.Unique != "" {
					st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.UniqueKey(it.Unique), []byte(it.Job))}})
				}
			}
			jobs := startAll(st, s, 2*n)
			require.Len(t, jobs, want)
			for _, j := range jobs {
				j.Settle(c.end)
			}
			quiesce(st, s, 0)
			require.ElementsMatch(t, jobs, s.env.out.ended)
			require.Len(t, st.list(schema.ItemPrefix), c.left)
			require.Empty(t, st.list("u/"))
			require.Empty(t, s.claims.byKey)
		})
	}
}

// Jobs that have had the same key are given back together. A server refuses a transaction that puts a key twice.
func TestKeysAreRestoredWithinServerLimits(t *testing.T) {
	const n = 200
	st, s := manyJobs(n, func(i int, it *schema.Item) { it.Unique, it.AtStart = fmt.Sprint(i/2), true })
	quiesce(st, s, n)
	s.env.draining = true
	quiesce(st, s, 0)
	require.Len(t, st.list("u/"), n/2)
	require.Empty(t, s.claims.byKey)
}

// The chunks of a worker that has died are split in as many transactions as needed.
func TestAdoptedChunksAreSplit(t *testing.T) {
	const n = 100
	st, s := manyJobs(n, pairs(30<<10))
	require.Len(t, startAll(st, s, 2*n), 2*n)
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.WorkerKey("a"))}})
	successor := onlyShard("b", Limits{Crashes: 5})
	successor.take(schema.ParseToken(st.m[schema.TokenKey(0)]), true)
	quiesce(st, successor, 0)
	delete(successor.env.fleet.alive, "a")
	startAll(st, successor, 0)
	quiesce(st, successor, 0)
	require.Len(t, st.list(schema.DueOf(0)), 2*n)
	require.Len(t, st.list(schema.ItemPrefix), 2*n)
}

// adoptedClaims returns a shard with so many claims of a worker that has died.
func adoptedClaims(t *testing.T, n, crashes int) (*store, *Shard) {
	st, s := manyJobs(n, func(int, *schema.Item) {})
	require.Len(t, startAll(st, s, n), n)
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.WorkerKey("a"))}})
	successor := onlyShard("b", Limits{Crashes: crashes})
	successor.take(schema.ParseToken(st.m[schema.TokenKey(0)]), true)
	quiesce(st, successor, 0)
	delete(successor.env.fleet.alive, "a")
	quiesce(st, successor, 0)
	return st, successor
}

// Of a dead worker's jobs in several shards, no more are announced than there are slots.
func TestShardsShareTheSlotsForAnnouncements(t *testing.T) {
	const slots = 2
	left, p := capacity{slots: slots}, capacity{slots: slots, suspect: true}
	for range 2 {
		_, s := adoptedClaims(t, 3, 5)
		_, ok := s.start(&p, always)
		require.False(t, ok, "it is to be journaled first")
		s.reserve(&left)
	}
	require.Zero(t, left.slots)
}

// A dead worker's jobs run together on the next worker, unless the crash limit is near.
func TestAdoptedSuspectsRunOneAtATime(t *testing.T) {
	const n = 10
	for crashes, together := range map[int]int{5: n, 3: 1} {
		st, successor := adoptedClaims(t, n, crashes)
		require.Empty(t, startAll(st, successor, 0), "each start is journaled first")
		quiesce(st, successor, 0)
		room := *free()
		successor.reserve(&room)
		started := 0
		for _, ok := successor.start(&room, always); ok; _, ok = successor.start(&room, always) {
			started++
		}
		require.Equal(t, together, started, "of %d workers that may die", crashes)
	}
}
