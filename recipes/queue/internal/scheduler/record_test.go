package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

func chunksOf(jobs, bytes int) func(int, *schema.Item) {
	return func(_ int, it *schema.Item) {
		payloads := make([][]byte, jobs)
		for i := range payloads {
			payloads[i] = make([]byte, bytes)
		}
		it.Chunk = jobs
		it.Payload = schema.Pack(payloads)
	}
}

// signalCancel writes the signal of a job, and passes it to the shard.
func signalCancel(st *store, s *Shard, job string) {
	key := schema.CancelKey(job)
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, nil)}})
	(&Scheduler{env: s.env, shards: []*Shard{s}}).Note(st.m[key])
}

// However many jobs end at once, the server accepts every transaction, and no page is too large.
func TestPagesStayWithinServerLimits(t *testing.T) {
	const items = 200
	for name, c := range map[string]struct {
		change func(int, *schema.Item)
		pages  int
	}{
		"full pages":      {func(i int, it *schema.Item) { it.Unique, it.Payload = fmt.Sprint(i), make([]byte, 8000) }, items},
		"small chunks":    {chunksOf(4, 10), items},
		"overfull chunks": {chunksOf(4, 3000), 2 * items},
	} {
		t.Run(name, func(t *testing.T) {
			st, s := manyJobs(items, c.change)
			jobs := startAll(st, s, 4*items)
			for _, j := range jobs {
				j.Settle(success(j))
			}
			quiesce(st, s, 0)
			require.Empty(t, st.list(schema.ItemPrefix))
			recorded := st.recorded()
			for _, j := range jobs {
				require.Equal(t, []string{schema.Succeeded}, recorded[j.id()])
			}
			pages := st.list(schema.FinishedPrefix)
			require.InDelta(t, c.pages, len(pages), items/10, "the last chunk of a write can continue in the next one")
			for _, page := range pages {
				require.LessOrEqual(t, len(page.Value), schema.PageBytesMax)
			}
		})
	}
}

// A job that is buried while it runs, and is then redriven, has two runs that can end at the same time.
func TestBothRunsOfARedrivenJobEndTogether(t *testing.T) {
	st, s := manyJobs(1, func(int, *schema.Item) {})
	buried := startAll(st, s, 1)[0]
	it := buried.Item()
	redriven := schema.DueKey(0, 1, schema.Record(it.Key))
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(it.Key), schema.Put(redriven, it.Encode())}})
	s.env.clock.set(2)
	s.NoteItems([]schema.KV{st.m[redriven]}, st.rev)
	again := startAll(st, s, 1)[0]

	buried.Settle(success(buried))
	again.Settle(success(again))
	quiesce(st, s, 0)
	require.Equal(t, map[string][]string{it.Job: {schema.Succeeded}}, st.recorded())
}

func TestCanceledPackedJobIsRecordedOnce(t *testing.T) {
	// beginTx returns the transaction of a job's handler.
	beginTx := func(t *testing.T, j Job) schema.Txn {
		guard, ops, ok := j.TxGuard()
		require.True(t, ok)
		return schema.Txn{If: guard, Then: append(ops, *success(j).Record)}
	}
	resolveTx := func(st *store, j Job) { j.TxDone(Unguarded, st.rev, st.m[j.JournalKey()], st.m[j.claim.Key]) }

	for name, c := range map[string]struct {
		play func(t *testing.T, st *store, j Job, cancel func())
		want string
	}{
		"before its success": {want: schema.Canceled, play: func(_ *testing.T, _ *store, j Job, cancel func()) {
			cancel()
			j.Settle(success(j))
		}},
		"after its success": {want: schema.Succeeded, play: func(_ *testing.T, _ *store, j Job, cancel func()) {
			j.Settle(success(j))
			cancel()
		}},
		"before its transaction arrives": {want: schema.Canceled, play: func(t *testing.T, st *store, j Job, cancel func()) {
			tx := beginTx(t, j)
			cancel()
			require.False(t, st.txn(tx).Succeeded)
			resolveTx(st, j)
		}},
		"before its transaction's response": {want: schema.Succeeded, play: func(t *testing.T, st *store, j Job, cancel func()) {
			resp := st.txn(beginTx(t, j))
			cancel()
			j.TxDone(Committed, resp.Revision, schema.KV{}, schema.KV{})
		}},
		"after its transaction's late copy": {want: schema.Succeeded, play: func(t *testing.T, st *store, j Job, cancel func()) {
			tx := beginTx(t, j)
			j.MarkTxResent()
			resolveTx(st, j)
			fence := next(j.claim.shard, 0, 0)
			require.True(t, st.txn(tx).Succeeded)
			cancel()
			for _, r := range fence {
				st.execute(r)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			st, s := manyJobs(1, chunksOf(2, 1))
			s.env.recordCanceled = canceledPage
			j := startAll(st, s, 1)[0]
			c.play(t, st, j, func() { signalCancel(st, s, j.id()) })
			quiesce(st, s, 0)
			require.Equal(t, map[string][]string{j.id(): {c.want}}, st.recorded())
		})
	}
}
