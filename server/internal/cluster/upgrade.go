package cluster

import (
	"cmp"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// upgradeInterval is how often the members' versions are compared while the cluster is below this member's highest.
const upgradeInterval = 100 * time.Millisecond

// requiredVersion is what a peer's build must be able to run: the version of the oldest release that may run beside this one.
const requiredVersion = state.ClusterVersion5

// OfferedVersions is what a member offers to its peers: up to what the build supports and the operator
// allows, but never less than the cluster has reached.
func OfferedVersions(limit int, reached state.ClusterVersion) peer.Versions {
	latest := int(state.LatestClusterVersion)
	highest := max(min(cmp.Or(limit, latest), latest), int(reached))
	return peer.Versions{Required: uint32(requiredVersion), Max: uint32(highest)}
}

func (c *Cluster) highestVersion() state.ClusterVersion {
	return state.ClusterVersion(OfferedVersions(c.cfg.MaxVersion, c.Version()).Max)
}

// RaiseVersion raises the cluster version, if this member leads and all members support a higher one. A member that is
// down counts as version 0, since it may return as any build. It also gives an upgraded cluster its identity.
func (c *Cluster) RaiseVersion() {
	if !c.cfg.Node.Leading() {
		return
	}
	lowest := c.highestVersion()
	for _, m := range c.others() {
		lowest = min(lowest, state.ClusterVersion(c.cfg.Transport.Version(m.ID)))
	}
	if lowest > c.Version() {
		_, _ = c.cfg.ProposeAsMember(c.stopped, state.Command{Kind: state.KindClusterVersion, Request: lowest}) // RunUpgrader retries
	}
	if c.lacksIdentity() {
		_ = c.identify() // likewise
	}
}

func (c *Cluster) lacksIdentity() bool {
	return c.Version() >= state.ClusterVersion3 && c.cfg.Guard.Record().ID == 0
}

// RunUpgrader repeats RaiseVersion until the cluster has this member's highest version and an identity, or the member stops.
func (c *Cluster) RunUpgrader() {
	for (c.Version() < c.highestVersion() || c.lacksIdentity()) && backoff.Sleep(c.stopped, upgradeInterval) {
		c.RaiseVersion()
	}
}
