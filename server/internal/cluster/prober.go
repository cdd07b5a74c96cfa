package cluster

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/peer"
)

const (
	probeInterval = 5 * time.Second // between two questions to the same member, as in etcd
	probeTimeout  = time.Second
)

// probe measures, for the metrics, how long the other members take to answer:
// there and back on the connection that also carries heartbeats and votes.
func (c *Cluster) probe() {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-c.stopped.Done():
			return
		case <-ticker.C:
			c.ProbeAll(c.stopped)
		}
	}
}

// ProbeAll measures the round trip to each connected member once.
func (c *Cluster) ProbeAll(ctx context.Context) {
	for _, m := range c.cfg.Store.Members() {
		if m.ID == c.cfg.Identity.MemberID || !c.connected(m.ID) {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, probeTimeout)
		began := time.Now()
		if _, err := c.cfg.Transport.Call(asking, m.ID, peer.CallPing, nil); err == nil {
			c.cfg.RoundTrip(hex(m.ID), time.Since(began).Seconds())
		}
		cancel()
	}
}
