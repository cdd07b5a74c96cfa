package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// A job that kills its workers is buried, and the jobs that were claimed with it are not.
//
// Guarantee of recipes/queue: Crashes of workers.
func TestOnlyTheCrashingJobIsBuried(t *testing.T) {
	for _, limit := range []int{1, 2, 5} {
		for _, packed := range []bool{false, true} {
			t.Run(fmt.Sprintf("limit %d, packed %v", limit, packed), func(t *testing.T) {
				w := newWorld(1, 1, Config{Limits: Limits{Crashes: limit}})
				tasks := make([]*task, 64)
				for i := range tasks {
					tasks[i] = &task{takes: 2}
				}
				poison := tasks[20]
				poison.onStart = func(n *node) {
					n.crash()
					w.boot(&node{slots: 4}, Rate{}).limited = true // suspects wait beside free slots
				}
				w.enqueue(0, 0, packed, tasks...)
				w.boot(&node{slots: 4}, Rate{})
				w.run()
				require.Empty(t, w.failure)
				require.Empty(t, w.tasks)
				require.True(t, poison.buried)
				require.Equal(t, max(2, limit), poison.runs)
			})
		}
	}
}

// However often a job's workers lose their sessions, it is not buried if they join again.
func TestLostSessionsAreNoCrashes(t *testing.T) {
	for _, workers := range []int{1, 3} {
		for _, packed := range []bool{false, true} {
			for _, rejoinAfter := range []int64{1, 1500} {
				w := newWorld(1, 2, Config{Limits: Limits{Crashes: 1}})
				for range workers {
					w.boot(&node{slots: 2}, Rate{})
				}
				k := &task{takes: 100}
				k.onStart = func(n *node) {
					if k.runs <= 10 {
						n.loseSession(rejoinAfter)
					}
				}
				w.after(1000, func() { w.enqueue(0, 0, packed, k, &task{takes: 100}, &task{takes: 100}) })
				w.run()
				require.Empty(t, w.failure)
				require.Empty(t, w.tasks)
				require.True(t, k.done, "%d workers, packed %v, rejoin after %d ms", workers, packed, rejoinAfter)
			}
		}
	}
}

// An acquittal takes back one crash, once.
func TestAcquittalIsUsedOnce(t *testing.T) {
	st, s := adoptedClaims(t, 1, 5)
	c := s.claims.queue[0]
	c.Crashes++
	key := schema.AcquitKey(c.item.Job, "a")
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, nil)}})
	(&Scheduler{env: s.env, shards: []*Shard{s}}).Note(st.m[key])
	quiesce(st, s, 0)
	require.NotContains(t, st.m, key)
	entries, err := schema.DecodeJournal(st.m[s.journal.key].Value)
	require.NoError(t, err)
	require.Equal(t, 1, entries[0].Crashes)
}

// Once a crash would count against a job, no other job takes its slot and no rate delays it.
func TestAnnouncedJobStartsAtOnce(t *testing.T) {
	st, s := adoptedClaims(t, 1, 5)
	never := func() bool { return false }
	_, ok := s.start(free(), never)
	require.False(t, ok)
	require.Empty(t, next(s, 0, 0), "it is not announced without a permit")

	record := schema.Bound(st.rev) + "-new"
	key := schema.ItemKey(0, 0, record)
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record)}).Encode())}})
	s.NoteItems([]schema.KV{st.m[key]}, st.rev)
	quiesce(st, s, 1)
	require.Len(t, s.claims.queue, 2)
	_, ok = s.start(&capacity{slots: 1}, always)
	require.False(t, ok, "the new job has taken the slot")
	quiesce(st, s, 0)
	j, ok := s.start(&capacity{}, never)
	require.True(t, ok)
	require.Equal(t, 1, j.Item().Crashes)
}

func TestOnlyTheFirstJobOfAGroupIsParked(t *testing.T) {
	st, s := manyJobs(2, func(_ int, it *schema.Item) { it.Group = "g" })
	first := startAll(st, s, 2)[0].claim.Key
	require.Equal(t, 2, claimed(s))
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.WorkerKey("a"))}})
	successor := onlyShard("b", Limits{Crashes: 5})
	delete(successor.env.fleet.alive, "a")
	successor.take(schema.ParseToken(st.m[schema.TokenKey(0)]), true)
	quiesce(st, successor, 0)
	require.Equal(t, 2, claimed(successor))

	successor.env.draining = true
	successor.shed()
	quiesce(st, successor, 0)
	journals := st.list(schema.ClaimPrefix)
	require.Len(t, journals, 1)
	entries, err := schema.DecodeJournal(journals[0].Value)
	require.NoError(t, err)
	require.Equal(t, []any{first, 1}, []any{entries[0].Key, entries[0].Crashes})
}
