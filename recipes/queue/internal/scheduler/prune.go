package scheduler

import (
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file drops what a worker remembers of jobs that are gone (invariant 14). No watch reports the deletion of an item,
// so the rules do not depend on how a job has ended.

// prune drops the shard's keys of items that are gone.
func (s *Shard) prune() {
	maps.DeleteFunc(s.feed.skip, func(key, job string) bool { return !s.mustSkip(key, job) })
	if s.empty() {
		s.feed.scan = nil
		delete(s.env.delayed.shards, s.number)
		s.backlog.passedOn = passedOn{}
	}
}

// mustSkip reports whether the feed must still skip a key: the worker has the item in another way, or a page that is in
// flight may have been read before the item was deleted.
func (s *Shard) mustSkip(key, job string) bool {
	if l := s.lanes.find(key); l != nil && l.reading {
		return true
	}
	if w := s.backlog.byJob[job]; w != nil && w.Key == key {
		return true
	}
	if s.isClaimed(key) || s.backlog.parked[key] != nil || s.rereads.pending[key] != 0 {
		return true
	}
	return slices.ContainsFunc(s.journal.adding(), func(c *claim) bool { return c.Key == key })
}

// empty reports whether all of the shard was read, and it has no item.
func (s *Shard) empty() bool {
	mayHaveItem := func(l *lane) bool { return l.pager.horizon != end || len(l.buffer) > 0 }
	if mayHaveItem(s.lanes.due) || slices.ContainsFunc(s.lanes.ready, mayHaveItem) {
		return false
	}
	claims := len(s.claims.byKey) + len(s.journal.adding()) + len(s.foreign.keys)
	return claims+len(s.backlog.byJob)+len(s.backlog.parked)+len(s.rereads.pending) == 0
}

// retain drops the indexes of the shards that a configuration lacks.
func (d *DelayedGroups) retain(conf *schema.Config) {
	all := conf.All()
	maps.DeleteFunc(d.shards, func(n int, _ *groupIndex) bool { return !slices.Contains(all, n) })
}
