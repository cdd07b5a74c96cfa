package cluster

import (
	"context"
	"maps"
	"slices"
	"time"
)

// resolvePause is the least time between two rounds of questions.
const resolvePause = 200 * time.Millisecond

// NoteUnknown is called by the transport when a member of this cluster connects that this one does not know.
func (c *Cluster) NoteUnknown(id uint64) {
	select {
	case c.unknown <- id:
	default:
	}
}

// resolveUnknown finds out about members that were added while this one was down, one of which may lead and would be
// refused forever. It asks the known members, and admits those that they name until the log has caught up.
func (c *Cluster) resolveUnknown() {
	for {
		select {
		case <-c.stopped.Done():
			return
		case id := <-c.unknown:
			c.askAbout(id)
		}
		select {
		case <-c.stopped.Done():
			return
		case <-time.After(resolvePause):
		}
	}
}

// askAbout asks the known members about an unknown peer.
func (c *Cluster) askAbout(id uint64) {
	c.rosterMu.Lock()
	known := c.roster
	c.rosterMu.Unlock()
	var urls []string
	for _, m := range known.members {
		if m.ID != c.cfg.Identity.MemberID {
			urls = append(urls, m.PeerURLs...)
		}
	}
	if known.knows(id) {
		return
	}
	f, ok := c.inquire(urls)
	if !ok {
		f, ok = c.inquire(c.configuredPeers())
	}
	if !ok {
		if c.warned != id {
			c.warned = id
			c.log.Warn("an unknown member calls, and none that this one knows answers: if they were all replaced, "+
				"start this member again with the present ones in initial-cluster", "id", hex(id))
		}
		return
	}
	c.rosterMu.Lock()
	defer c.rosterMu.Unlock()
	next := *c.roster
	for _, m := range f.members {
		if !next.knows(m.ID) {
			next.vouched = append(slices.Clone(next.vouched), m)
			c.log.Info("the others know a member that this one does not know yet", "id", hex(m.ID), "name", m.Name)
		}
	}
	c.roster = &next
	c.connectMembers(&next)
}

// configuredPeers returns the peer URLs of the others in initial-cluster, for a member whose known peers were all replaced.
func (c *Cluster) configuredPeers() []string {
	cluster, _ := Parse(c.cfg.InitialCluster) // none, if there is none
	delete(cluster, c.cfg.Name)
	return slices.Concat(slices.Collect(maps.Values(cluster))...)
}

// inquire returns the first answer from urls, and whether it is of this cluster.
func (c *Cluster) inquire(urls []string) (found, bool) {
	if len(urls) == 0 {
		return found{}, false
	}
	ctx, cancel := context.WithTimeout(c.stopped, joinTimeout)
	defer cancel()
	f, err := firstAnswer(ctx, urls, c.cfg.Secure)
	return f, err == nil && f.cluster == c.cfg.Identity.ClusterID
}
