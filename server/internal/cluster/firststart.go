package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// A member that has lost data must not take part under its old id: the majority counts on entries that it acknowledged
// and on votes that it gave. There are four checks:
//
//  1. Before an empty directory is bootstrapped, the peers that respond at once are asked (checkNew).
//  2. A member with an empty WAL ignores raft messages until enough peers have responded (checkFirstStart).
//  3. Each peer remembers how far the member had come; a shorter WAL was rolled back (checkRollback).
//  4. A heartbeat tells a follower what it has acknowledged to this leader (replica.ErrLogLost).
//
// All but the first leave a marker in the directory, so that later starts and Examine agree.

// firstStartBackoff paces the rounds of checkFirstStart.
var firstStartBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// replacement says how to replace a member that has lost data.
func replacement(m state.Member) string {
	return fmt.Sprintf("remove it with `latchkey member remove %s`, add it again with `latchkey member add %s --peer-urls=%s`, "+
		"and start it with an empty data-dir and initial-cluster-state existing", hex(m.ID), m.Name, strings.Join(m.PeerURLs, ","))
}

// hasRun reports whether a member has ever joined: joining publishes its client URLs.
func hasRun(m state.Member) bool { return len(m.ClientURLs) > 0 }

// checkNeverRan refuses an empty directory for a member that has run.
func checkNeverRan(m state.Member) error {
	if !hasRun(m) {
		return nil
	}
	return fmt.Errorf("%w: member %s (%s) has run before, but its data directory is empty or new; %s",
		ErrStartedBefore, hex(m.ID), m.Name, replacement(m))
}

// newMember is a member that is about to start for the first time, as far as its directory tells.
type newMember struct {
	wal.Identity
	peerURLs []string
	// restored members may start while the cluster that they replace still runs.
	restored bool
}

// conflict returns why a peer's view of the cluster forbids the start. A restored cluster has ids that the flags do not
// yield, so there the member is recognized by its peer URLs.
func (n newMember) conflict(v View) error {
	for _, m := range v.Members {
		switch {
		case v.ClusterID == n.ClusterID && m.ID == n.MemberID:
			return checkNeverRan(m)
		case v.ClusterID != n.ClusterID && !n.restored && hasRun(m) && endpoint.Same(m.PeerURLs, n.peerURLs):
			return fmt.Errorf("%w; to replace cluster %s by a new one, stop all of its members first", checkNeverRan(m), hex(v.ClusterID))
		}
	}
	return nil
}

// checkFirstStart opens a member with an empty WAL to raft messages once a running cluster, or a quorum of a new one,
// confirms that it is new. Until then it could not reach a quorum anyway, so it asks without a deadline.
func (c *Cluster) checkFirstStart() {
	if !c.cfg.FirstStart {
		return
	}
	self := newMember{Identity: c.cfg.Identity, peerURLs: c.Self().PeerURLs, restored: c.cfg.Store.Revision() > 1}
	for n := 0; ; n++ {
		var conflict error
		agreeing, running := 1, false
		// Wait for every peer unless one is decisive: the first response may be that of another emptied member.
		for v, err := range askPeers(c.stopped, peerURLsOf(c.others()), c.cfg.Secure) {
			if conflict = self.conflict(v); err == nil && v.ClusterID == self.ClusterID {
				agreeing++
				running = slices.ContainsFunc(v.Members, hasRun)
			}
			if conflict != nil || running {
				break
			}
		}
		switch {
		case conflict != nil:
			c.lost.Do(func() { c.cfg.DataLost(conflict) })
		case running || agreeing >= quorum(len(c.Members())):
			c.unverified.Store(false)
		case firstStartBackoff.Wait(c.stopped, n):
			continue
		}
		return
	}
}

// LogLost ends a member whose WAL is shorter than a peer knows it to have been.
func (c *Cluster) LogLost(evidence error) {
	c.unverified.Store(true)
	c.lost.Do(func() {
		c.cfg.DataLost(fmt.Errorf("its data directory was emptied or rolled back (%w); %s", evidence, replacement(c.Self())))
	})
}
