package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// A member that has lost data must not take part under its old id: the majority counts on entries that it acknowledged
// and on votes that it gave. There are three checks:
//
//  1. Before an empty directory is bootstrapped, the peers that answer at once are asked (refuseReturn).
//  2. A member with an empty WAL ignores raft messages until enough peers have answered (firstStartCheck).
//  3. A heartbeat tells a follower what it has acknowledged; a shorter WAL was rolled back (replica.ErrLogLost).
//
// The last two leave a marker in the directory, so that later starts and Examine give the same verdict.

// firstStartBackoff paces the rounds of a firstStartCheck.
var firstStartBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// replacement says how to replace a member that has lost data.
func replacement(m state.Member) string {
	return fmt.Sprintf("remove it with `latchkey member remove %s`, add it again with `latchkey member add %s --peer-urls=%s`, "+
		"and start it with an empty data-dir and initial-cluster-state existing", hex(m.ID), m.Name, strings.Join(m.PeerURLs, ","))
}

// hasRun reports whether a member has ever joined: joining publishes its client URLs.
func hasRun(m state.Member) bool { return len(m.ClientURLs) > 0 }

// started refuses an empty directory for a member that has run.
func started(m state.Member) error {
	if !hasRun(m) {
		return nil
	}
	return fmt.Errorf("%w: member %s (%s) has run before, but its data directory is empty or new; %s",
		ErrStartedBefore, hex(m.ID), m.Name, replacement(m))
}

// newcomer is a member that is about to start for the first time, as far as its directory tells.
type newcomer struct {
	wal.Identity
	peerURLs []string
	// restored members may start while the cluster that they replace still runs.
	restored bool
}

// objection returns why a peer's view of the cluster forbids the start. A restored cluster has ids that the flags do not
// yield, so there the member is recognised by its peer URLs.
func (n newcomer) objection(f found) error {
	for _, m := range f.members {
		switch {
		case f.cluster == n.ClusterID && m.ID == n.MemberID:
			return started(m)
		case f.cluster != n.ClusterID && !n.restored && hasRun(m) && endpoint.Same(m.PeerURLs, n.peerURLs):
			return fmt.Errorf("%w; to replace cluster %s by a new one, stop all of its members first", started(m), hex(f.cluster))
		}
	}
	return nil
}

// firstStartCheck asks the peers whether a member with an empty WAL is really new.
type firstStartCheck struct {
	self newcomer
	// needed is how many other members make a quorum with this one.
	needed int
	// peerURLs returns where the other members are.
	peerURLs func() []string
	secure   peer.Secure
}

// run returns nil once a running cluster, or enough members of a new one, have no objection. Until then the member could
// not reach a quorum anyway, so it asks for as long as ctx lasts.
func (c firstStartCheck) run(ctx context.Context) error {
	for n := 0; ; n++ {
		if passed, err := c.round(ctx); passed || err != nil {
			return err
		}
		if !firstStartBackoff.Wait(ctx, n) {
			return context.Cause(ctx)
		}
	}
}

// round waits for every peer unless one is decisive: the first answer may be that of another emptied member.
func (c firstStartCheck) round(ctx context.Context) (passed bool, objection error) {
	agreeing, running := 0, false
	_ = askPeers(ctx, c.peerURLs(), c.secure, func(f found) bool { // a peer that does not answer is asked again
		if objection = c.self.objection(f); objection == nil && f.cluster == c.self.ClusterID {
			agreeing++
			running = slices.ContainsFunc(f.members, hasRun)
		}
		return objection != nil || running
	})
	return objection == nil && (running || agreeing >= c.needed), objection
}

// checkFirstStart opens the member to raft messages, or ends it.
func (c *Cluster) checkFirstStart() {
	if !c.unverified.Load() {
		return
	}
	check := firstStartCheck{
		self:     newcomer{Identity: c.cfg.Identity, peerURLs: c.Self().PeerURLs, restored: c.cfg.Store.Revision() > 1},
		needed:   quorum(len(c.cfg.Store.Members())) - 1,
		peerURLs: c.otherPeerURLs,
		secure:   c.cfg.Secure,
	}
	switch err := check.run(c.stopped); {
	case err == nil:
		c.unverified.Store(false)
	case errors.Is(err, ErrStartedBefore):
		c.cfg.DataLost(err)
	}
}

// LogLost is called by the loop when the leader knows of more than the WAL holds.
func (c *Cluster) LogLost(evidence error) {
	if c.unverified.Swap(true) {
		return
	}
	c.cfg.DataLost(fmt.Errorf("its data directory was emptied or rolled back (%w); %s", evidence, replacement(c.Self())))
}
