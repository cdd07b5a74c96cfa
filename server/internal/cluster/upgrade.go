package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// upgradeInterval is how often the upgrader looks at the members' versions while the cluster is below its own.
const upgradeInterval = 100 * time.Millisecond

// upgraderConfig is what an upgrader needs of its member.
type upgraderConfig struct {
	// Highest is the highest version that this member offers.
	Highest state.ClusterVersion
	// Current returns the cluster's version, as applied here.
	Current func() state.ClusterVersion
	// Peers returns the version that was negotiated with each other member, 0 for one that is not connected.
	Peers   func() []state.ClusterVersion
	Leading func() bool
	// Propose returns when the command is applied here, or has failed.
	Propose func(context.Context, state.Command) error
}

// upgrader raises the cluster's version, on the leader, once every member supports a higher one. A member that is down
// holds the version back, since it may return as any build.
type upgrader struct{ upgraderConfig }

// run returns when the cluster has reached this member's highest version, or ctx ends.
func (u upgrader) run(ctx context.Context) {
	ticker := time.NewTicker(upgradeInterval)
	defer ticker.Stop()
	for u.raise(ctx); u.Current() < u.Highest; u.raise(ctx) {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (u upgrader) raise(ctx context.Context) {
	if !u.Leading() {
		return
	}
	lowest := u.Highest
	for _, v := range u.Peers() {
		lowest = min(lowest, v)
	}
	if lowest > u.Current() {
		_ = u.Propose(ctx, state.Command{Kind: state.KindClusterVersion, Request: lowest}) // the next tick tries again
	}
}

// OfferedVersions is the range that a member offers to its peers: up to what the build supports and the operator
// allows, but never less than the cluster has reached.
func OfferedVersions(limit int, reached state.ClusterVersion) peer.Versions {
	latest := int(state.LatestClusterVersion)
	highest := max(min(cmp.Or(limit, latest), latest), int(reached))
	return peer.Versions{Min: uint32(state.ClusterVersion1), Max: uint32(highest)}
}

func (c *Cluster) newUpgrader() upgrader {
	return upgrader{upgraderConfig{
		Highest: state.ClusterVersion(OfferedVersions(c.cfg.MaxVersion, c.Version()).Max),
		Current: c.Version,
		Leading: c.leading,
		Peers: func() (versions []state.ClusterVersion) {
			c.rosterMu.Lock()
			defer c.rosterMu.Unlock()
			for _, m := range c.roster.all() {
				if m.ID != c.cfg.Identity.MemberID {
					versions = append(versions, state.ClusterVersion(c.cfg.Transport.Version(m.ID)))
				}
			}
			return versions
		},
		Propose: func(ctx context.Context, command state.Command) error {
			_, err := c.cfg.ProposeAsMember(ctx, command)
			return err
		},
	}}
}

// RaiseVersion raises the cluster version now, if this member leads and all members support a higher one.
func (c *Cluster) RaiseVersion() { c.newUpgrader().raise(c.stopped) }

// RunUpgrader repeats RaiseVersion until the cluster has this member's highest version, or the member ends.
func (c *Cluster) RunUpgrader() { c.newUpgrader().run(c.stopped) }
