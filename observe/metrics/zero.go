package metrics

import (
	"slices"

	"github.com/latchkey-go/latchkey/client/hooks"
)

// The values of the labels "outcome" and "cause".
var (
	// errorOutcomes are the results of client.OutcomeOf for an error.
	errorOutcomes = []hooks.Outcome{
		hooks.Canceled, hooks.Timeout, hooks.Unavailable, hooks.Uncertain, hooks.NoSpace, hooks.Closed, hooks.Failed,
		hooks.SessionExpired, hooks.SessionRevoked, hooks.ClusterChanged,
	}
	lossCauses      = []hooks.Outcome{hooks.SessionExpired, hooks.SessionRevoked, hooks.ClusterChanged, hooks.Deleted, hooks.Detached, hooks.Broken}
	sendOutcomes    = slices.Concat([]hooks.Outcome{hooks.OK, hooks.Staged, hooks.Duplicate, hooks.Busy}, errorOutcomes)
	processOutcomes = []hooks.Outcome{hooks.OK, hooks.Retry, hooks.Dead, hooks.Returned, hooks.Lost, hooks.Canceled, hooks.Failed}
	dropReasons     = map[hooks.Recipe][]hooks.Outcome{
		hooks.Queue:  {hooks.Expired, hooks.DeadTrimmed},
		hooks.Topic:  {hooks.Trimmed, hooks.DeadTrimmed},
		hooks.Outbox: {hooks.Expired, hooks.Duplicate},
	}
)

// activity is one kind of activity of a subject.
type activity struct {
	kind hooks.Kind
	subject
}

// startAtZero creates the counters of an activity when it is expected or first begins. Prometheus's rate() and increase()
// do not see the first event of a series that begins with it.
func (c *Collector) startAtZero(a activity) {
	c.mu.RLock()
	done := c.zeroed[a]
	c.mu.RUnlock()
	if done {
		return
	}
	for _, cause := range errorOutcomes {
		c.trouble.WithLabelValues(a.recipe, a.name, string(cause))
	}
	recipe := hooks.Recipe(a.recipe)
	switch {
	case recipe == hooks.Rate:
		c.wait.WithLabelValues(a.recipe, a.name, string(hooks.OK))
		c.wait.WithLabelValues(a.recipe, a.name, string(hooks.Busy))
	case recipe == hooks.Outbox: // its sends count for the queue or topic
		c.trouble.WithLabelValues(a.recipe, a.name, string(hooks.Busy))
		c.startDropsAtZero(a.subject)
	case a.kind == hooks.Hold:
		for _, cause := range lossCauses {
			c.losses.WithLabelValues(a.recipe, a.name, string(cause))
		}
	case a.kind == hooks.Send:
		for _, outcome := range sendOutcomes {
			c.sent.WithLabelValues(a.recipe, a.name, string(outcome))
		}
		if recipe == hooks.Queue {
			c.replaced.WithLabelValues(a.recipe, a.name)
		}
	case a.kind == hooks.Process:
		for _, outcome := range processOutcomes {
			c.processed.WithLabelValues(a.recipe, a.name, a.group, string(outcome))
		}
		c.startDropsAtZero(a.subject)
		c.abandoned.WithLabelValues(a.recipe, a.name, a.group)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.zeroed[a] = true
}

func (c *Collector) startDropsAtZero(s subject) {
	for _, reason := range dropReasons[hooks.Recipe(s.recipe)] {
		c.dropped.WithLabelValues(s.recipe, s.name, s.group, string(reason))
	}
}
