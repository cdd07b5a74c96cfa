package sim

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// assemble connects the server's node, lessor, hub and watchdog to the simulated disk, network and clock, and starts them.
func (n *member) assemble(rec replica.Recovered) {
	s, clock, log := n.s, scheduler{n}, slog.New(slog.DiscardHandler)
	n.applied = node.NewStore(n.mach)
	cfg := node.Config{
		ID: n.id, Log: rec, Store: n.applied, WAL: memberWAL{n}, Transport: transport{n}, Scheduler: clock, Apply: n.apply,
		HeartbeatInterval: heartbeatInterval, ElectionTimeout: electionTimeout, RequestTimeout: requestTimeout, SlowWrite: slowWrite,
		CommandLimit: func() int { return math.MaxInt }, BatchBytes: s.WALBatchBytes, SweepKeys: s.SweepKeys, Logger: log,
		Tune: func(c *replica.Config) {
			c.Origin, c.Logger, c.ElectionBackoff = s.rng.Uint64()|1, nil, electionBackoff
			c.MaxEntryBytes, c.MaxBatchesInFlight, c.MaxLogBytes, c.BusyAppends = s.EntryBytes, s.BatchesInFlight, s.LogBytes, s.BusyAppends
			c.MaxQueued = s.Queued
		},
		Hooks: node.Hooks{
			Lead: n.leaderChanged, Applied: n.published, Install: n.install, Fail: n.fail, LogLost: n.fail,
			SlowWrite: func(w node.SlowWrite) { n.watchdog.Observe(w) },
			Watched:   n.watched,

			AuthEvents: func([]state.AuthEvent) {}, SyncTook: func(float64) {}, ApplyTook: func(time.Duration) {},
		},
	}
	if s.operator != nil {
		n.openCluster(rec)
		cfg = cfg.WithGuard(n.cluster.guard)
	}
	var err error
	if n.driver, err = node.New(context.Background(), cfg); err != nil {
		s.violate("log", "member %d cannot restart: %v", n.id, err)
	}
	n.lessor = lease.NewLessor(lease.Config{
		MemberID: n.id, Node: lessorNode{n.driver, n}, Store: n.applied, Call: n.callLessor, Scheduler: clock,
		RequestTimeout: requestTimeout,
	})
	n.hub = watch.NewHub(watch.Config{
		Scheduler: clock, Archive: watchArchive{n}, StreamWatchersMax: streamWatchersMax, Limits: s.Watch,
	}, n.mach.History(), n.mach.CompactRevision())
	n.watchdog = maintenance.NewWatchdog(maintenance.WatchdogConfig{
		HandOver: s.Mutant.handOver(n), SlowWrite: slowWrite, StallTimeout: stallTimeout, Now: clock.Now, Fail: n.fail, Logger: log,
	})
	n.reader = n.newTask(readerTask, func() {
		messages := n.unread
		if n.unread = nil; len(messages) > 0 {
			n.driver.Step(messages)
		}
	})
	n.driver.Do(func(r *replica.Replica) { n.rep = r })
	n.driver.Adopt(n.mach)
	if !n.isSingleFounder() {
		n.driver.Start()
	}
	n.driver.Flush()
}

// watched is the hook that the loop calls in each iteration.
func (n *member) watched() bool {
	n.checkTicks()
	return n.hub.Stats().Watchers > 0
}

// fail ends the process on an error that a fault explains.
func (n *member) fail(err error) {
	switch {
	case errors.Is(err, errSync), errors.Is(err, maintenance.ErrStalled):
		n.failure = err
		// The process takes a moment to end, but not beyond the healing, which must find it down.
		delay := min(n.s.around(n.s.Sync), max(n.s.Active-n.s.now, 0))
		n.s.afterOn(n, delay, n.stopped)
	case n.s.operator != nil && (errors.Is(err, replica.ErrLogLost) || errors.Is(err, identity.ErrMixedLog)):
		n.cluster.verified = false
		n.s.afterOn(n, 0, func() { n.stopFor(identity.Lost, err) })
	default:
		n.s.violate("log", "member %d fails: %v", n.id, err)
	}
}

func (n *member) leaderChanged(term uint64) {
	st := n.rep.Status()
	if st.Role == replica.Leader && (n.role != replica.Leader || n.term != st.Term) {
		n.s.observer.elected(n, st)
		n.lastLed = st.Term
		n.passed(Elected)
	}
	if st.Role == replica.Candidate && st.Term > max(n.term, n.ledger.term, n.ledger.last.term) {
		n.s.countIf(n.campaign.term == st.Term, CampaignRepeated)
		n.campaign = campaign{st.Term, n.epoch}
		n.passed(Campaigned)
	}
	if st.Leader != n.lead {
		n.tenure = tenure{began: n.s.now, ended: n.tenure.ctx}
	}
	n.term, n.role, n.lead = st.Term, st.Role, st.Leader
	n.lessor.Lead(term)
}

// apply is the node's Apply.
func (n *member) apply(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
	n.checkApply(e, commands)
	return n.applyObserved(m, e, commands)
}

// applyObserved applies an entry under the oracle's observation.
func (n *member) applyObserved(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
	if e.Index != n.index()+1 {
		n.s.violate("log", "member %d applies entry %d after %d", n.id, e.Index, n.index())
	}
	n.s.observer.applying(n, *e, commands)
	apply := node.Apply
	if n.s.QuotaChanges > 0 {
		apply = n.s.oracle.quotas.apply
	}
	results := apply(m, e, commands)
	n.s.observer.applied(n, *e)
	if e.ConfChange != nil {
		if e.Index > n.everApplied {
			n.passed(ChangeApplied)
		}
		n.s.countIf(n.leads() && n.removedAt == e.Index, LeaderRemovedItself)
		n.reconfigured = true
		n.s.Mutant.changedMembers(n, e, results)
	}
	n.everApplied = max(n.everApplied, e.Index)
	switch _, removed := slices.BinarySearch(m.RemovedMembers(), n.id); {
	case !removed:
	case n.s.operator != nil:
		n.appliedRemoval()
	default:
		n.leave()
	}
	return results
}

// published passes an applied batch to the hub and the lessor. No read may have been released for the batch yet.
func (n *member) published(b node.Batch) {
	if b.Revision > n.hub.Revision() && n.applied.Applied() >= b.Index {
		n.s.violate("published", "member %d serves reads at index %d before its watches and leases have that batch", n.id, b.Index)
	}
	n.publishedAt = n.s.now
	n.hub.Publish(b.Events, b.Compact)
	n.followLeases(b)
}
