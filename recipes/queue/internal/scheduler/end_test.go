package scheduler

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// Failures in the same slot reach the job's next run, or its dead letter, however the run ends.
func TestEndCarriesEarlierFailures(t *testing.T) {
	for name, change := range map[string]func(int, *schema.Item){"plain": func(int, *schema.Item) {}, "grouped": inGroup, "packed": pairs(1)} {
		for kind, want := range map[EndKind]int{Retry: 3, Return: 2, Dead: 3} {
			st, s := manyJobs(1, change)
			j := startAll(st, s, 1)[0]
			job := j.Item().Job
			j.Settle(End{Kind: kind, Failures: 2, Error: "hung"})
			quiesce(st, s, 0)
			it, _ := schema.DecodeItem(st.m[schema.DeadKey(job)])
			if kind != Dead {
				s.Restart(st.rev)
				s.env.clock.set(1 + passFor)
				it = startAll(st, s, 2)[0].Item()
			}
			require.Equal(t, []any{job, want, "hung"}, []any{it.Job, it.Failures, it.LastError}, "%s, end %d", name, kind)
		}
	}
}

// Expired jobs need no slot, and are counted once although every write is executed twice.
//
// Guarantee of recipes/queue: Expired jobs.
func TestExpiredJobsAreCountedOnce(t *testing.T) {
	const items = 150
	st, s := manyJobs(items, func(i int, it *schema.Item) {
		if it.Expires, it.Result = 1, 60; i%3 == 0 {
			pairs(1)(i, it)
		}
	})
	s.env.clock.set(2)
	quiesce(st, s, 2*items)
	var p Plan
	s.planDrops(&p)
	require.Len(t, p.Expire, items+items/3)
	for _, j := range p.Expire {
		j.Settle(End{Kind: Expired, Result: []byte("expired")})
	}
	for requests := next(s, 0, 0); len(requests) > 0; requests = next(s, 0, 0) {
		for _, r := range requests {
			st.txn(r.Txn)
			r.MarkResent()
			st.execute(r)
		}
	}
	counted := 0
	for _, h := range st.hist {
		if strings.HasPrefix(h.kv.Key, schema.ExpiredPrefix) {
			counted += int(schema.Counted(h.kv.Key, 1))
		}
	}
	require.Equal(t, len(p.Expire), counted)
	require.ElementsMatch(t, p.Expire, s.env.out.ended)
	require.Len(t, st.list(schema.ResultKey("")), counted)
	require.Empty(t, st.list(schema.ItemPrefix))
}

// Cancelling jobs of a claimed chunk, one running and one not, stores their end at once and spares the others.
func TestCancelPackedJobs(t *testing.T) {
	st, s := manyJobs(1, func(_ int, it *schema.Item) { it.Chunk, it.Payload = 4, schema.Pack(make([][]byte, 4)) })
	x := &Scheduler{env: s.env, shards: []*Shard{s}}
	quiesce(st, s, 1)
	first, _ := s.start(free(), always)
	second, _ := s.start(free(), always)
	cancel := func(part int) schema.KV {
		key := schema.CancelKey(schema.PartID(first.claim.item.Job, part))
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, nil)}})
		return st.m[key]
	}
	commit := func(j Job, meanwhile func()) (executed, ended bool) {
		guard, ops, ok := j.TxGuard()
		require.True(t, ok)
		meanwhile()
		if resp := st.txn(schema.Txn{If: guard, Then: ops}); resp.Succeeded {
			return true, j.TxDone(Committed, resp.Revision, schema.KV{}, schema.KV{})
		}
		return false, j.TxDone(Unguarded, st.rev, st.m[j.JournalKey()], st.m[j.claim.Key])
	}

	executed, ended := commit(first, func() { require.Equal(t, []Job{first}, x.Note(cancel(0))) })
	require.Equal(t, []bool{false, true}, []bool{executed, ended})
	require.Empty(t, x.Note(cancel(2)))
	quiesce(st, s, 0)
	entries, err := schema.DecodeJournal(st.m[s.journal.key].Value)
	require.NoError(t, err)
	require.Equal(t, schema.Parts(0).With(0).With(2), entries[0].Done)

	executed, ended = commit(second, func() {})
	require.Equal(t, []bool{true, true}, []bool{executed, ended})
	rest := startAll(st, s, 0)
	require.Equal(t, []Job{{claim: first.claim, part: 3}}, rest)
	require.Equal(t, rest, x.Note(cancel(3)))
	executed, ended = commit(rest[0], func() {})
	require.Equal(t, []bool{false, true}, []bool{executed, ended})
	quiesce(st, s, 0)
	require.Empty(t, st.list(schema.ItemPrefix))
}

// A cancelled job of a chunk is not retried, whatever its handler returns.
func TestCancelledPackedJobIsNotRetried(t *testing.T) {
	st, s := manyJobs(1, pairs(1))
	jobs := startAll(st, s, 1)
	(&Scheduler{env: s.env, shards: []*Shard{s}}).Note(schema.KV{Key: schema.CancelKey(jobs[0].Item().Job), Create: st.rev, Mod: st.rev})
	require.True(t, jobs[0].Settle(End{Kind: Retry}))
	jobs[1].Settle(End{Kind: Done})
	quiesce(st, s, 0)
	require.Empty(t, st.list(schema.ItemPrefix))
}

// Without room, the failed jobs of a chunk get keys of their own only if that takes no space.
func TestUnstoredRetriesOfAChunk(t *testing.T) {
	for name, c := range map[string]struct {
		failures, items, parked, claims int
		room                            Room
	}{
		"all fail":              {failures: 4, room: RoomForProgress, items: 1},
		"one fails":             {failures: 1, room: NoRoom, items: 1},
		"two fail":              {failures: 2, room: RoomForProgress, items: 1, parked: 1},
		"two fail, and no room": {failures: 2, room: NoRoom, items: 1, claims: 1},
	} {
		st, s := manyJobs(1, func(_ int, it *schema.Item) { it.Chunk, it.Payload = 4, schema.Pack(make([][]byte, 4)) })
		s.env.room = c.room
		for i, j := range startAll(st, s, 1) {
			if i < c.failures {
				j.Settle(End{Kind: Retry, At: 1000, Unstored: true})
			} else {
				j.Settle(End{Kind: Done})
			}
		}
		s.advanceHeld()
		quiesce(st, s, 0)
		require.Len(t, st.list(schema.ItemPrefix), c.items, name)
		require.Len(t, s.backlog.parked, c.parked, name)
		require.Len(t, s.claims.byKey, c.claims, name)
	}
}

func TestTransientWorkerBeginsNoChunkWithoutRoom(t *testing.T) {
	st, s := manyJobs(2, func(_ int, it *schema.Item) { it.Chunk, it.Payload = 4, schema.Pack(make([][]byte, 4)) })
	jobs := startAll(st, s, 1)
	jobs[0].Settle(End{Kind: Done})
	for _, j := range jobs[1:4] {
		j.Settle(End{Kind: Retry, At: 100 * roomWait, Unstored: true})
	}
	for _, j := range jobs[4:] {
		j.Settle(End{Kind: Retry, At: 1, Unstored: true})
	}
	s.env.clock.set(1)
	quiesce(st, s, 0)
	require.Len(t, s.backlog.parked, 1)

	s.env.fleet.self = TransientID(s.env.fleet.self)
	s.env.room = NoRoom
	s.Restart(st.rev)
	require.Empty(t, startAll(st, s, 1))
	s.env.room = RoomForProgress
	s.env.clock.set(2 * roomWait)
	s.advance(nil)
	require.Len(t, startAll(st, s, 1), 4)
}
