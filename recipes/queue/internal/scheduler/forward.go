package scheduler

import (
	"cmp"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file moves the jobs of a tenant with limits to its home shard (invariant 18). They were stored elsewhere before the
// tenant had limits, or before a Reshard.

// isAway reports whether an item's job may start only from another shard.
func (s *Shard) isAway(key string) bool {
	t, tenant := &s.env.tenants, schema.TenantOf(key)
	return t.conf.IsLimited(tenant) && !t.isHome(s.number, tenant)
}

// forward moves a claimed job to its tenant's home, without a run. The job keeps its ID, its due time and its counts.
func (s *Shard) forward(j Job) {
	c, conf := j.claim, &s.env.tenants.conf
	to := schema.InShard(c.Key, conf.Home(schema.TenantOf(c.Key)))
	it := s.forwardedItem(j)
	t := schema.Txn{
		If:   []schema.Compare{s.journal.exists(), c.exists(), schema.ModIs(schema.ConfigKey, conf.Mod)},
		Then: append(s.useAcquittals(c, it.Job), schema.Delete(c.Key), schema.Put(to, it.Encode())),
		Else: []schema.Op{schema.Get(s.journal.key)},
	}
	if c.owesKey { // invariant 13
		t.Then = append(t.Then, schema.RestoreUnique(c.item))
	}
	s.env.out.send(&Request{Txn: t, done: func(resp *schema.Response) {
		c.running = 0
		if !resp.Succeeded {
			s.checkJournal(resp.Results[0].First())
			s.giveBack(c) // which finds out whether an earlier attempt has moved it (invariant 8)
			return
		}
		s.env.out.moved++
		c.forgetRetries()
		s.drop(c)
		s.onEnded(resp.Revision)
	}})
}

// forwardedItem returns a job's item with what only its claim knows.
func (s *Shard) forwardedItem(j Job) *schema.Item {
	c, it := j.claim, j.Item()
	if it.AtStart && !c.owesKey { // this kind of unique key has ended with an earlier start
		it.Unique = ""
	}
	if c.Started {
		it.Postponed = cmp.Or(it.Postponed, s.env.clock.now)
	}
	return it
}
