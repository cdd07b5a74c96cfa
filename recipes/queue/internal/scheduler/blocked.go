package scheduler

import (
	"cmp"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// BlockedGroup is a group whose first job has been failing for long; see [schema.Failing].
type BlockedGroup struct {
	Group, Job string
	Attempts   int
	schema.Failing
}

// noteFailure records a failed attempt if the claim's job holds up a group. It must precede the change of the
// claim's history.
func (c *claim) noteFailure(summary string) {
	e := c.shard.env
	if c.Group == "" {
		return
	}
	c.Failing = schema.Failing{Since: cmp.Or(c.FailingSince(), e.clock.now), Error: cmp.Or(summary, c.Failing.Error)}
}

// BlockedGroups returns the blocked groups whose jobs this worker has claimed, or that wait in its shards. They have no
// order.
func (x *Scheduler) BlockedGroups(now int64) (blocked []BlockedGroup) {
	add := func(e schema.Entry, it *schema.Item) {
		if it != nil && it.Key == e.Key && e.Failing.Blocks(now) && !x.env.signals.isCancelled(it.Job, e.Create) {
			blocked = append(blocked, BlockedGroup{Group: e.Group, Job: it.Job, Attempts: it.Failures + e.Failures, Failing: e.Failing})
		}
	}
	for _, s := range x.shards {
		for _, c := range s.claims.all {
			add(c.Entry, c.known())
		}
		for _, p := range s.backlog.parked {
			if waiters := s.backlog.groups[p.entry.Group]; len(waiters) > 0 && s.owned() {
				add(p.entry, waiters[0].Item)
			}
		}
	}
	return blocked
}
