package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// putInLine stores a tenant's job with a seed, and returns its key.
func putInLine(st *store, tenant string, seed int64) schema.KV {
	record := schema.TenantRecord(fmt.Sprintf("%s-00000001-%012x", schema.Bound(seed), st.rev), schema.TenantHash(tenant), 0)
	key := schema.ItemKey(0, 0, record)
	st.txn(schema.Txn{Then: []schema.Op{schema.Put(key, (&schema.Item{Job: schema.JobID(0, 0, record), Tenant: tenant}).Encode())}})
	return st.m[key]
}

// followTenants makes a worker own shard 0 of a queue with tenants, and read what it needs.
func followTenants(st *store) *Shard {
	e := newEnv("a", Limits{})
	e.clock.set(1)
	e.tenants.conf = schema.Config{Version: schema.TenantsVersion, Shards: 1}
	s := newShard(0, e)
	s.take(schema.Token{}, false)
	quiesce(st, s, 0)
	return s
}

// A new job is stored in its tenant's home at once, and the older backlog is then forwarded below it.
func TestForwardedBacklogDoesNotStayInMemory(t *testing.T) {
	const jobs = 2 * surplusMin
	st := newStore()
	s := followTenants(st)
	for range 4 * pageMax * linePagesAhead {
		s.NoteItems([]schema.KV{putInLine(st, "acme", 1<<20)}, st.rev)
	}
	for seed := range int64(jobs) {
		s.NoteItems([]schema.KV{putInLine(st, "acme", 1+seed)}, st.rev)
	}
	require.Greater(t, len(s.backlog.byJob), jobs)
	s.tidy()
	quiesce(st, s, 0)
	require.NotEmpty(t, s.backlog.byJob)
	require.LessOrEqual(t, len(s.backlog.byJob), linePageFirst)
}

func TestServerDoesNotCountALongLineForEachOwner(t *testing.T) {
	const jobs = 5 * longLinePages * pageMax
	st := newStore()
	for range jobs {
		putInLine(st, "acme", st.rev)
	}
	s := followTenants(st)
	st.scanned = 0
	s.Restart(st.rev)
	quiesce(st, s, 0)
	require.NotEmpty(t, s.backlog.byJob)
	require.Less(t, st.scanned, jobs/20)
}

func TestServerDoesNotCountTheJobsOfOneDueTimeForEachOwner(t *testing.T) {
	const jobs, midnight = 5 * longLinePages * pageMax, 1000
	st := newStore()
	for range jobs {
		kv := putInLine(st, "acme", st.rev)
		st.txn(schema.Txn{Then: []schema.Op{schema.Delete(kv.Key), schema.Put(schema.DueKey(0, midnight, schema.Record(kv.Key)), kv.Value)}})
	}
	s := followTenants(st)
	for range 5 {
		st.scanned = 0
		s.Restart(st.rev)
		quiesce(st, s, 0)
	}
	require.NotEmpty(t, s.backlog.byJob)
	require.Less(t, st.scanned, jobs/20)

	s.env.clock.set(midnight)
	s.backlog.advance()
	read := 0
	for w := s.backlog.head(); w != nil; w = s.backlog.head() {
		read++
		s.backlog.remove(w)
		quiesce(st, s, 0)
	}
	require.Equal(t, jobs, read)
}

func TestSuspectsHideNoJobOfTheirTenant(t *testing.T) {
	const suspects = 4 * linePageFirst
	st := newStore()
	for i := range suspects {
		kv := putInLine(st, "acme", st.rev)
		parked := schema.EncodeJournal([]schema.Entry{{Key: kv.Key, Create: kv.Create, Crashes: 2, Parked: true}})
		st.txn(schema.Txn{Then: []schema.Op{schema.Put(schema.ParkedKey(0, fmt.Sprint("dead-", i)), parked)}})
	}
	putInLine(st, "acme", st.rev)
	s := followTenants(st)
	require.Len(t, s.backlog.suspects, 1)
	require.NotNil(t, s.backlog.head())
}

func TestLinesAreReadInFewRequestsAtATime(t *testing.T) {
	const tenants = 1000
	st := newStore()
	for i := range tenants {
		putInLine(st, fmt.Sprint(i), st.rev)
	}
	s := followTenants(st)
	s.Restart(st.rev)
	for round := 0; s.lanes.lines.opening(); round++ {
		require.Less(t, round, 40)
		searching := s.lanes.lines.searches > 0
		requests := next(s, 0, 0)
		if !searching {
			require.LessOrEqual(t, len(requests), lineRequestsMax)
		}
		for _, r := range requests {
			r.Complete(st.txn(r.Txn))
		}
	}
	require.Len(t, s.backlog.byJob, tenants)
}
