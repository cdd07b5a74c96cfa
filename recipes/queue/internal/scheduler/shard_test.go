package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// onlyShard returns the only shard of a worker, in a fleet of "a" and "b".
func onlyShard(worker string, limits Limits) *Shard {
	s := newShard(0, newEnv(worker, limits))
	s.env.fleet.alive["a"], s.env.fleet.alive["b"] = true, true
	return s
}

// next returns what a shard wants to send at a time, if it may claim so many more jobs.
func next(s *Shard, now int64, jobs int) []*Request {
	s.env.clock.set(max(now, s.env.clock.now))
	s.advance(nil)
	p := newPicker(&s.env.limits)
	left, _ := p.pick([]*Shard{s}, budget{total: jobs, ahead: jobs, suspect: true, slots: jobs, starts: jobs})
	s.flush(left <= 0)
	return drain(&s.env.out.requests)
}

func claimed(s *Shard) int {
	var u usage
	s.count(&u)
	return u.claimed
}

// quiesce executes what a shard wants until it wants nothing.
func quiesce(st *store, s *Shard, budget int) {
	for requests := next(s, 0, budget); len(requests) > 0; requests = next(s, 0, budget) {
		for _, r := range requests {
			st.execute(r)
		}
	}
}

// execute executes a request.
func (s *store) execute(r *Request) {
	if why := refused(&r.Txn, 0, make(map[string]bool)); why != "" {
		panic(why)
	}
	a := s.txn(r.Txn)
	s.readElse(&r.Txn, a)
	r.Complete(a)
}

// oneJob returns a store with a shard that has one job.
func oneJob() (st *store, key string) {
	st = newStore()
	record := schema.Bound(1) + "-00000001-00000001"
	key = schema.ItemKey(0, 0, record)
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.MarkKey(0, 0), []byte(schema.Bound(0))), schema.Put(schema.WorkerKey("a"), nil), schema.Put(schema.WorkerKey("b"), nil)}})
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record)}).Encode())}})
	return st, key
}

// A job that another worker gave back is found again when the shard is read again.
func TestRestartFindsWhatWasReturned(t *testing.T) {
	st, key := oneJob()
	claim := schema.Txn{Then: []schema.Op{schema.Put(schema.JournalKey(0, "a"), schema.EncodeJournal([]schema.Entry{{Key: key, Create: st.m[key].Create}}))}}
	st.txn(claim)
	s := onlyShard("b", Limits{})
	s.take(schema.Token{}, false)
	quiesce(st, s, 0)
	require.True(t, s.HasForeignClaims())
	_, ok := s.start(free(), always)
	require.False(t, ok)

	st.txn(claim) // its journal is written again, and then it is gone
	s.NoteJournals([]schema.KV{st.m[schema.JournalKey(0, "a")]})
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.JournalKey(0, "a"))}})
	s.NoteJournals(nil)
	quiesce(st, s, 0)
	s.Restart(st.rev)
	quiesce(st, s, 1)
	j, ok := s.start(free(), always)
	require.True(t, ok, "the job is lost")
	require.Equal(t, key, j.claim.Key)
}

// A job that was done does not run again after a restart from an older revision.
func TestRestartLeavesWhatHasEnded(t *testing.T) {
	st, _ := oneJob()
	s := onlyShard("b", Limits{})
	s.take(schema.Token{}, false)
	quiesce(st, s, 1)
	j, ok := s.start(free(), always)
	require.True(t, ok)
	before := st.rev
	j.Settle(End{Kind: Done})
	quiesce(st, s, 0)
	require.Equal(t, []Job{j}, s.env.out.ended)

	s.Restart(before)
	quiesce(st, s, 1)
	_, ok = s.start(free(), always)
	require.False(t, ok, "it runs again")
}

// A job that another worker has done does not run again after a restart from an older revision.
func TestRestartLeavesWhatOthersHaveEnded(t *testing.T) {
	st, key := oneJob()
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.JournalKey(0, "a"), schema.EncodeJournal([]schema.Entry{{Key: key, Create: st.m[key].Create}}))}})
	s := onlyShard("b", Limits{})
	s.take(schema.Token{}, false)
	quiesce(st, s, 0)
	before := st.rev
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(key), schema.Delete(schema.JournalKey(0, "a"))}})
	s.NoteJournals(nil)
	quiesce(st, s, 1)

	s.Restart(before)
	quiesce(st, s, 1)
	_, ok := s.start(free(), always)
	require.False(t, ok, "it runs again")
}

// delayed returns a store with so many jobs that are due at a time, and a shard that has
// read the first page of them.
func delayed(n int, due int64) (*store, *Shard) {
	st := newStore()
	for i := range n {
		record := fmt.Sprintf("%s-00000001-%012x", schema.Bound(1), i)
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.DueKey(0, due, record), (&schema.Item{Job: schema.JobID(0, 0, record)}).Encode())}})
	}
	s := onlyShard("a", Limits{})
	s.take(schema.Token{}, false)
	for range 2 {
		for _, r := range next(s, 0, 0) {
			st.execute(r)
		}
	}
	return st, s
}

// The response to a page from before a restart is ignored.
func TestRestartDuringAPage(t *testing.T) {
	const n = 40
	st, s := delayed(n, 1000)
	old := next(s, 0, 0)
	require.Len(t, old, 1, "the second page")
	s.Restart(st.rev)
	for _, r := range append(old, next(s, 0, 0)...) {
		st.execute(r)
	}
	quiesce(st, s, 0)
	require.Len(t, s.backlog.timers, n)
}

// A shard is read in pages, and history is compacted meanwhile. A job that comes before what was read already, as its
// request was lost at first, is not passed by later ones of its group.
func TestOrderOverACompaction(t *testing.T) {
	st := newStore()
	enqueue := func(seed int64, writer, group string) schema.KV {
		record := schema.Bound(seed) + "-" + writer
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.ItemKey(0, 0, record), (&schema.Item{Job: schema.JobID(0, 0, record), Group: group}).Encode())}})
		return st.m[schema.ItemKey(0, 0, record)]
	}
	for _, writer := range []string{"b", "c", "d"} {
		enqueue(1, writer, "")
	}
	s := onlyShard("a", Limits{Page: 2})
	s.take(schema.Token{}, false)
	for range 2 {
		for _, r := range next(s, 0, 0) {
			st.execute(r)
		}
	}
	first := enqueue(1, "a", "g")
	second := enqueue(st.rev, "a", "g")
	st.compacted = st.rev
	jobs := startAll(st, s, 10)
	s.NoteItems([]schema.KV{first, second}, st.rev)
	jobs = append(jobs, startAll(st, s, 10)...)
	require.Len(t, jobs, 4)
	require.Equal(t, first.Key, jobs[3].claim.Key)
}

// What is being read while the shard is offered to others is not lost.
func TestOfferDuringAPage(t *testing.T) {
	const n = 40
	st, s := delayed(n, 1000)
	page := next(s, 0, 0)
	require.Len(t, page, 1, "the second page")
	s.owner.setOffer(schema.Offer{}, s.env.clock.elapsed)
	for _, r := range append(next(s, 0, 0), page...) {
		st.execute(r)
	}
	require.Equal(t, n, runAll(st, s, 2000))
}

// A returned job that is being read again while the shard is offered is not lost.
func TestOfferDuringAReread(t *testing.T) {
	st, key := oneJob()
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.JournalKey(0, "a"), schema.EncodeJournal([]schema.Entry{{Key: key, Create: st.m[key].Create}}))}})
	s := onlyShard("b", Limits{})
	s.take(schema.Token{}, false)
	quiesce(st, s, 0)
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.JournalKey(0, "a"))}})
	s.NoteJournals(nil)
	look := next(s, 0, 0)
	require.Len(t, look, 1)
	s.owner.setOffer(schema.Offer{}, s.env.clock.elapsed)
	for _, r := range append(next(s, 0, 0), look...) {
		st.execute(r)
	}
	require.Equal(t, 1, runAll(st, s, 0))
}

// Delayed jobs that come while a page is in flight, more than are remembered, are found
// later.
func TestManyDelayedDuringAPage(t *testing.T) {
	const n, more = 40, 2 * readyMax
	st, s := delayed(n, 1000)
	page := next(s, 0, 0)
	var events []schema.KV
	for i := range more {
		record := fmt.Sprintf("%s-00000002-%012x", schema.Bound(1), i)
		key := schema.DueKey(0, 500, record)
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record)}).Encode())}})
		events = append(events, st.m[key])
	}
	s.NoteItems(events, st.rev)
	for _, r := range page {
		st.execute(r)
	}
	require.Equal(t, n+more, runAll(st, s, 2000))
}

// runAll runs all jobs that are due at a time, and returns how many there were.
func runAll(st *store, s *Shard, now int64) (n int) {
	for {
		started := false
		for requests := next(s, now, 100); len(requests) > 0; requests = next(s, now, 100) {
			for _, r := range requests {
				st.execute(r)
			}
		}
		for j, ok := s.start(free(), always); ok; j, ok = s.start(free(), always) {
			j.Settle(End{Awaited: true})
			started, n = true, n+1
		}
		if !started {
			return n
		}
	}
}

// However many jobs are due at once, a worker reads some at a time.
func TestManyDueAtOnce(t *testing.T) {
	const n = 10 * readyMax
	st, s := delayed(n, 0)
	quiesce(st, s, 0)
	require.Less(t, s.backlog.claimable(), 4*readyMax)
	require.Equal(t, n, runAll(st, s, 0))
}

// A job may fail in the millisecond in which it was due, and be due again in the same.
func TestRetryAtOnce(t *testing.T) {
	st, s := delayed(1, 0)
	quiesce(st, s, 1)
	j, ok := s.start(free(), always)
	require.True(t, ok)
	j.Settle(End{Kind: Retry, At: 0})
	quiesce(st, s, 0)
	require.Len(t, s.env.out.ended, 1)
	require.Len(t, st.list(schema.ItemPrefix), 1)
}

// A job that is cancelled before the worker has come to it is not run, though it is in
// the pages of an older revision, or is being claimed.
func TestCancelledUnread(t *testing.T) {
	const n = 2 * readyMax
	st, s := manyJobs(n, func(int, *schema.Item) {})
	cancel := func(i int) {
		record := fmt.Sprintf("%s-00000001-%012x", schema.Bound(1), i)
		st.txn(schema.Txn{Then: []schema.Op{schema.Delete(schema.ItemKey(0, 0, record))}})
		s.env.signals.cancelled[schema.JobID(0, 0, record)] = st.rev
		require.Empty(t, s.cancel(schema.JobID(0, 0, record)))
	}
	claim := next(s, 0, 1)
	require.Len(t, claim, 1)
	a := st.txn(claim[0].Txn)
	cancel(0)
	cancel(n - 1)
	claim[0].Complete(a)
	require.Equal(t, n-2, runAll(st, s, 0))
}

// A group's job that waits for its next attempt is parked: it takes no room in a journal, holds back
// its group only, and keeps its backoff, its count and its error when the shard moves.
func TestGroupInBackoffIsParked(t *testing.T) {
	st, s := manyJobs(2, func(_ int, it *schema.Item) { it.Group = "g" })
	jobs := startAll(st, s, 2)
	require.Len(t, jobs, 1)
	require.Equal(t, 2, claimed(s))
	jobs[0].Settle(End{Kind: Retry, At: 5000, Error: "down"})
	quiesce(st, s, 2)
	require.Equal(t, jobs, s.env.out.ended)
	require.Zero(t, claimed(s))
	journals := st.list(schema.ClaimPrefix)
	require.Len(t, journals, 1)
	require.True(t, schema.IsParked(journals[0].Key))

	successor := onlyShard("b", Limits{})
	successor.take(schema.ParseToken(st.m[schema.TokenKey(0)]), false)
	require.Empty(t, startAll(st, successor, 2))
	successor.env.clock.set(5000)
	jobs = startAll(st, successor, 2)
	require.Len(t, jobs, 1)
	it := jobs[0].Item()
	require.Equal(t, []any{1, 0, "down"}, []any{it.Failures, it.Crashes, it.LastError})
	require.Len(t, st.list(schema.ClaimPrefix), 1, "the parked journal is gone")
}

// A parked job that is cancelled lets its group go on at once, and leaves no key.
func TestCancelledParkedJob(t *testing.T) {
	st, s := manyJobs(2, func(_ int, it *schema.Item) { it.Group = "g" })
	first := startAll(st, s, 2)[0]
	first.Settle(End{Kind: Retry, At: 5000})
	quiesce(st, s, 2)
	st.txn(schema.Txn{Then: []schema.Op{schema.Delete(first.claim.Key)}})
	s.env.signals.cancelled[first.Item().Job] = st.rev
	s.cancel(first.Item().Job)
	require.Equal(t, 1, runAll(st, s, 0))
	s.tidy()
	quiesce(st, s, 0)
	require.Empty(t, st.list(schema.ClaimPrefix))
}

// What is being claimed counts: another shard may not claim as much again.
func TestClaimsInFlightCount(t *testing.T) {
	_, s := manyJobs(9, func(int, *schema.Item) {})
	require.NotEmpty(t, next(s, 0, 7))
	require.Equal(t, 7, claimed(s))
}

// A job that was started, or redriven, does not expire any more.
func TestExpiresUnstarted(t *testing.T) {
	st, s := manyJobs(2, func(i int, it *schema.Item) {
		it.Expires = 1
		if i == 1 {
			it.Group = "g"
		}
	})
	jobs := startAll(st, s, 2)
	require.Len(t, jobs, 2)
	for _, j := range jobs {
		require.True(t, j.Item().Expired(5))
		j.Settle(End{Kind: Retry, NoFailure: true, At: 3})
	}
	quiesce(st, s, 0)
	s.env.clock.set(5)
	quiesce(st, s, 1)
	again, ok := s.start(free(), always)
	require.True(t, ok)
	require.Equal(t, "g", again.claim.Group)
	require.False(t, again.Item().Expired(5))
	moved := st.list(schema.DueOf(0))
	require.Len(t, moved, 1)
	it, err := schema.DecodeItem(moved[0])
	require.NoError(t, err)
	require.False(t, it.Expired(5))

	it.Expires = 1
	txn, err := schema.Redrive(schema.KV{Key: schema.DeadKey(it.Job), Value: it.Encode()}, &schema.Config{Shards: 1}, 5)
	require.NoError(t, err)
	it, err = schema.DecodeItem(schema.KV{Value: txn.Then[0].Value})
	require.NoError(t, err)
	require.False(t, it.Expired(5))
}
