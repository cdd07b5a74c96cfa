package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// reminders is a shard with more delayed jobs than its worker reads. The pages never reach those of the group "g".
type reminders struct {
	*store
	s *Shard
}

func newReminders() reminders {
	st, s := delayed(4*readyMax, week)
	quiesce(st, s, 0)
	return reminders{st, s}
}

// put adds a job of the group, and lets the worker read and claim.
func (r reminders) put(due int64) *schema.Item {
	record := schema.Bound(r.rev) + "-00000002-00000001"
	key := schema.DueKey(0, due, record)
	r.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record), Group: "g"}).Encode())}})
	r.s.NoteItems([]schema.KV{r.m[key]}, r.rev)
	quiesce(r.store, r.s, 1)
	return decode(r.m[key])
}

func (r reminders) cancel(it *schema.Item) {
	r.txn(schema.Txn{Then: []schema.Op{schema.Delete(it.Key)}})
	r.s.env.signals.cancelled[it.Job] = r.rev
	r.s.cancel(it.Job)
}

func TestKeysOfRemovedJobsAreDropped(t *testing.T) {
	for name, before := range map[string]bool{"before the worker has read it": true, "afterwards": false} {
		t.Run(name, func(t *testing.T) {
			r := newReminders()
			r.put(0) // makes the worker index the delayed jobs
			require.Equal(t, 1, runAll(r.store, r.s, 0))
			far := r.put(2 * week)
			if before {
				r.cancel(far)
			}
			r.put(0)
			require.Contains(t, r.s.feed.skip, far.Key)
			if !before {
				r.s.prune()
				require.Contains(t, r.s.feed.skip, far.Key, "the job waits")
				r.cancel(far)
			}
			require.Equal(t, 1, runAll(r.store, r.s, 0))
			r.s.prune()
			require.Empty(t, r.s.feed.skip)
		})
	}
}

// A page that was read before a job has ended must not bring it back.
func TestKeyIsSkippedWhileAPageIsInFlight(t *testing.T) {
	st, s := manyJobs(1, func(int, *schema.Item) {})
	job := startAll(st, s, 1)[0]
	s.Restart(st.rev)
	pages := next(s, 0, 0)
	var responses []*schema.Response
	for _, page := range pages {
		responses = append(responses, st.txn(page.Txn))
	}
	job.Settle(End{Kind: Done})
	quiesce(st, s, 0)
	s.prune()
	for i, page := range pages {
		page.Complete(responses[i])
	}
	require.Empty(t, startAll(st, s, 1))
}

func TestUpkeepForgetsOldTimeoutsAndShards(t *testing.T) {
	x := New(Config{ID: "a"})
	x.env.delayed.index(0)
	x.env.timeouts.add("job", End{At: 1, TimedOut: 1})
	x.Configure(&schema.Config{First: 1, Shards: 1})
	require.Empty(t, x.env.delayed.shards)
	for i, now := range []int64{hour, week} {
		x.Step(now, Slots{})
		x.Upkeep()
		require.Len(t, x.env.timeouts, 1-i)
	}
}
