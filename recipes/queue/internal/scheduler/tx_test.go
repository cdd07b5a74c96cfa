package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// beginTx returns the transaction that ends a job.
func beginTx(t *testing.T, j Job) schema.Txn {
	t.Helper()
	guard, ops, ok := j.TxGuard()
	require.True(t, ok)
	return schema.Txn{If: guard, Then: ops}
}

// readTx reports that a job's transaction was resent, and what is read afterwards.
func readTx(st *store, j Job) (ended bool) {
	j.MarkTxResent()
	return j.TxDone(Unguarded, st.rev, st.m[j.JournalKey()], st.m[j.claim.Key])
}

func requireFence(t *testing.T, j Job, wantFenced, wantEnded bool) {
	t.Helper()
	fenced, ended := j.TxFenced()
	require.Equal(t, wantFenced, fenced, "fenced")
	require.Equal(t, wantEnded, ended, "ended")
}

// A packed job's transaction is resent and refused, and its first copy arrives before the fence. The job has then
// committed, and its chunk keeps its claim and its finished jobs.
//
// Guarantee of docs/guarantees.md: Jobs.
func TestLateTxBeforeItsFence(t *testing.T) {
	for _, read := range []bool{true, false} {
		st, s := manyJobs(1, pairs(1))
		jobs := startAll(st, s, 1)
		for i, j := range jobs { // the last one deletes the journal
			late := beginTx(t, j)
			if read {
				require.False(t, readTx(st, j))
			} else {
				j.MarkTxResent()
				require.False(t, j.TxDone(Refused, 0, schema.KV{}, schema.KV{}))
			}
			requireFence(t, j, false, false)
			require.True(t, st.txn(late).Succeeded)
			require.Empty(t, startAll(st, s, 1))
			requireFence(t, j, true, true)
			require.Equal(t, jobs[:i+1], s.env.out.ended)
		}
		require.Empty(t, s.env.out.lost)
		require.Empty(t, st.list(schema.ItemPrefix))
		require.Empty(t, st.list(schema.ClaimPrefix))
	}
}

// Other transactions wait for the fence, since the late copy would fail their guards. After it, that copy does nothing.
//
// Guarantee of docs/guarantees.md: Jobs.
func TestLateTxAfterItsFence(t *testing.T) {
	st, s := manyJobs(1, pairs(1))
	jobs := startAll(st, s, 1)
	late := beginTx(t, jobs[0])
	require.False(t, readTx(st, jobs[0]))
	_, _, ok := jobs[1].TxGuard()
	require.False(t, ok)

	quiesce(st, s, 0)
	requireFence(t, jobs[0], true, false)
	require.False(t, st.txn(late).Succeeded)
	for _, j := range jobs {
		resp := st.txn(beginTx(t, j))
		require.True(t, resp.Succeeded)
		require.True(t, j.TxDone(Committed, resp.Revision, schema.KV{}, schema.KV{}))
	}
	require.Empty(t, st.list(schema.ItemPrefix))
}

// The transaction of a chunk's last job deletes the journal, and so does an adoption. That must not pass for a commit.
func TestAdoptionIsNotTakenForAResentTx(t *testing.T) {
	for _, beforeRead := range []bool{true, false} {
		st, s := manyJobs(1, pairs(1))
		jobs := startAll(st, s, 1)
		jobs[0].Settle(End{Kind: Done})
		quiesce(st, s, 0)
		adopt := schema.Txn{Then: []schema.Op{schema.Delete(s.journal.key), schema.Delete(schema.TokenKey(0))}}
		beginTx(t, jobs[1])
		if beforeRead {
			st.txn(adopt)
		}
		require.False(t, readTx(st, jobs[1]))
		st.txn(adopt)
		quiesce(st, s, 0)
		requireFence(t, jobs[1], true, false)
		require.Contains(t, s.env.out.lost, jobs[1])
	}
}
