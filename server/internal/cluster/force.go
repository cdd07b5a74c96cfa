package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/peer"
)

// forceLoadingWait is how long CheckForce waits for peers that accept connections and do not respond. This member has
// loaded the same data by then, so a peer that takes longer is taken for hung.
const forceLoadingWait = 10 * time.Second

// ForceConfig is what CheckForce uses.
type ForceConfig struct {
	Name string
	// InitialCluster names further peers to ask.
	InitialCluster string
	Network        peer.Network
	Logger         *slog.Logger
}

// CheckForce asks the member's peers, and returns an error if it must not be forced to be a new cluster.
func (c ForceConfig) CheckForce(ctx context.Context, self identity.Self) error {
	initial, _ := Parse(c.InitialCluster) // nil if there is none
	own := self.Member(self.MemberID).PeerURLs
	urls := slices.Concat(peerURLsOf(self.Members), otherURLs(initial, c.Name))
	slices.Sort(urls)
	urls = slices.DeleteFunc(slices.Compact(urls), func(u string) bool { return slices.Contains(own, u) })
	for began := time.Now(); ; {
		p := poll(ctx, urls, c.Network, func(identity.View) bool { return false })
		if err := identity.MayForce(self, p); err != nil || len(p.Loading) == 0 || time.Since(began) >= forceLoadingWait {
			return cmp.Or(err, context.Cause(ctx))
		}
		c.Logger.Warn("force-new-cluster waits for members that accept connections and do not respond", "members", len(p.Loading))
		if !backoff.Sleep(ctx, inquireRetry) {
			return context.Cause(ctx)
		}
	}
}

// forcedWarningInterval is the time between two warnings of warnWhileForced.
const forcedWarningInterval = time.Minute

// warnWhileForced warns while a member that was started with force-new-cluster has peers. Until it starts without that
// setting, it cannot be forced again.
func (c *Cluster) warnWhileForced() {
	for c.cfg.Stored.Forced && backoff.Sleep(c.stopped, forcedWarningInterval) {
		if len(c.Members()) > 1 {
			c.log.Warn("this member still runs with force-new-cluster: restart it without; " +
				"the setting acts again only after a start without it")
		}
	}
}
