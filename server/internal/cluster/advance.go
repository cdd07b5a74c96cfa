package cluster

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// errCannotAdvance means that a restored cluster might repeat revisions.
var errCannotAdvance = errors.New("the restored cluster cannot raise its revision, so fencing tokens could repeat: " +
	"remove max-cluster-version from all members, or restore with a bump-revision below the default")

// advance takes a restored cluster past its predecessors. The leader calls it before it founds the cluster, so no client
// has been served. Raising the term takes an election; advance then returns node.ErrNotLeading, and the winner calls it again.
func (c *Cluster) advance(term uint64, raiseRevision bool) error {
	if restored := c.cfg.Store.Revision() > 1; !restored {
		return nil
	}
	if next := datadir.NextTerm(term, time.Now()); next > term && !datadir.TermFollowsClock(term) {
		c.cfg.Leadership.SkipToTerm(next)
		return node.ErrNotLeading
	}
	if !raiseRevision {
		return nil
	}
	return c.advanceRevision(term)
}

// foundersSupport reports whether a restored cluster can begin at a version. A founder that is down does not hold that back.
func (c *Cluster) foundersSupport(version state.ClusterVersion) bool {
	for _, m := range c.others() {
		if v := state.ClusterVersion(c.cfg.Transport.Version(m.ID)); v != 0 && v < version {
			return false
		}
	}
	return c.highestVersion() >= version
}

// enforceRestoredQuotas raises the cluster version so that the snapshot's quotas hold from the first write.
func (c *Cluster) enforceRestoredQuotas(term uint64) error {
	var restored bool
	c.cfg.Store.With(func(m *state.Machine) { restored = m.HasRestoredQuotas() })
	if !restored {
		return nil
	}
	if !c.foundersSupport(state.ClusterVersion5) {
		c.log.Warn("the snapshot's quotas for prefixes are not enforced until the cluster reaches version 5")
		return nil
	}
	return c.proposeInTerm(term, state.Command{Kind: state.KindClusterVersion, Request: state.ClusterVersion5})
}

// advanceRevision raises the revision to the clock.
func (c *Cluster) advanceRevision(term uint64) error {
	revision := c.cfg.Store.Revision()
	if !c.foundersSupport(state.ClusterVersion3) && c.Version() < state.ClusterVersion3 {
		if datadir.FollowsClock(revision) {
			return errCannotAdvance
		}
		c.log.Warn("below cluster version 3, another restore of the same snapshot repeats this cluster's revisions")
		return nil
	}
	if err := c.proposeInTerm(term, state.Command{Kind: state.KindClusterVersion, Request: state.ClusterVersion3}); err != nil {
		return err
	}
	return c.proposeInTerm(term, state.Command{Kind: state.KindAdvance, Request: state.Advance(datadir.NextRevision(revision, time.Now()))})
}

const (
	// revisionCheckInterval is how often the revision is compared with the clock, and revisionWarningInterval the least
	// time between two warnings about it.
	revisionCheckInterval   = time.Minute
	revisionWarningInterval = time.Hour
	// nearClockPercent is the share of the clock's rate from which a write rate gets a warning.
	nearClockPercent = 80
)

// revisionSample is the store's revision at a time.
type revisionSample struct {
	at       time.Time
	revision int64
}

// checkRevisions warns while the store is ahead of the clock that protects a restore, or gains on it. It returns when the
// member has ended.
func (c *Cluster) checkRevisions() {
	var last revisionSample
	var throttle loglimit.Throttle
	for {
		now := revisionSample{at: time.Now(), revision: c.cfg.Store.Revision()}
		warning := revisionWarning(last, now)
		if warning != "" && throttle.Allow(now.at, revisionWarningInterval) {
			c.log.Warn(warning, "revision", now.revision, "clock", datadir.ClockRevision(now.revision, now.at))
		}
		last = now
		if !backoff.Sleep(c.stopped, revisionCheckInterval) {
			return
		}
	}
}

// revisionWarning compares the revision, and its growth since the last sample, with the clock. It returns "" if all is well.
func revisionWarning(last, now revisionSample) string {
	if !datadir.FollowsClock(now.revision) {
		return "" // it is months of the clock behind
	}
	if datadir.AheadOfClock(now.revision, now.at) {
		return "the revision is ahead of the clock, so a restore or force-new-cluster may repeat fencing tokens; " +
			"check this machine's clock and the write rate"
	}
	written := now.revision - last.revision
	allowed := datadir.ClockRevision(now.revision, now.at) - datadir.ClockRevision(now.revision, last.at)
	// No cluster writes a default bump between two samples: that is a recovery, or a snapshot from the leader.
	if written < datadir.DefaultBumpRevision && allowed > 0 && written >= allowed/100*nearClockPercent {
		return "the revision rises about as fast as the clock; once it is ahead, a restore or force-new-cluster may repeat fencing tokens"
	}
	return ""
}
