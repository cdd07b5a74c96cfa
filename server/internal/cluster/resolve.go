package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// resolvePause is the minimum time between two lookups of unknown peers.
const resolvePause = 200 * time.Millisecond

// NoteUnknown is called by the transport when a member of this cluster connects that this one does not know.
func (c *Cluster) NoteUnknown(id uint64) { offer(c.unknown, id) }

// resolveUnknown looks up members that were added while this one was down, one of which may lead and would be refused
// forever. It asks the known members, and admits those that they name until the log has caught up.
func (c *Cluster) resolveUnknown() {
	for warned := uint64(0); ; {
		select {
		case <-c.stopped.Done():
			return
		case id := <-c.unknown:
			if !c.current().knows(id) && !c.learnMembers() && warned != id {
				warned = id
				c.log.Warn("an unknown member connects, and no known member responds: if they were all replaced, "+
					"restart this member with the current ones in initial-cluster", "id", hex(id))
			}
		}
		backoff.Sleep(c.stopped, resolvePause)
	}
}

// learnMembers admits the members that a peer lists, and reports whether one responded.
func (c *Cluster) learnMembers() bool {
	v, ok := c.askOwnCluster(peerURLsOf(c.others()))
	if !ok { // the known peers may all have been replaced
		initial, _ := Parse(c.cfg.InitialCluster) // nil if there is none
		if v, ok = c.askOwnCluster(otherURLs(initial, c.cfg.Settings.Name)); !ok {
			return false
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	next := *c.set
	for _, m := range v.Members {
		if !next.knows(m.ID) {
			next.learned = append(slices.Clone(next.learned), m)
			c.log.Info("learned of a new member from a peer", "id", hex(m.ID), "name", m.Name)
		}
	}
	c.set = &next
	c.connectMembers(&next)
	return true
}

// askOwnCluster returns the first response from urls, and whether it is from this cluster.
func (c *Cluster) askOwnCluster(urls []string) (identity.View, bool) {
	ctx, cancel := context.WithTimeout(c.stopped, joinTimeout)
	defer cancel()
	v, err := Ask(ctx, urls, c.cfg.Network)
	return v, err == nil && c.meet(v) == nil
}
