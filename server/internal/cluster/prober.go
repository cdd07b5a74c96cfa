package cluster

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/peer"
)

// A ping measures the round trip to a peer, and detects a rollback. It carries the sender's applied index, which the
// receiver remembers, and its response is the highest index that the sender has ever reported. Applied entries are
// durable and never truncated, so a member whose WAL was shorter at its start has lost data.
//
// Invariant: a member reports no index to a peer, and exchanges no vote with it, until that peer's first response has
// passed this check.

const (
	probeInterval = 5 * time.Second // as in etcd
	probeTimeout  = time.Second
)

// pings is what the pings have shown, by member id.
type pings struct {
	wake wakeup.Signal // a peer may need its first ping

	mu       sync.Mutex // protects the rest
	passed   map[uint64]bool
	reported map[uint64]uint64
	unsaved  bool
}

func isVote(m *raftpb.Message) bool {
	t := m.GetType()
	return t == raftpb.MsgPreVote || t == raftpb.MsgPreVoteResp || t == raftpb.MsgVote || t == raftpb.MsgVoteResp
}

func (c *Cluster) passed(id uint64) bool {
	c.pings.mu.Lock()
	defer c.pings.mu.Unlock()
	return c.pings.passed[id]
}

// Connected makes the prober ping the peers that have not responded since the start. It does not block.
func (c *Cluster) Connected() {
	c.pings.wake.Notify()
}

// probe pings until the member stops.
func (c *Cluster) probe() {
	probes := time.Tick(probeInterval)
	for {
		select {
		case <-c.stopped.Done():
			return
		case <-probes:
			c.ProbeAll(c.stopped)
		case <-c.pings.wake:
			for _, m := range c.others() {
				c.checkRollback(c.stopped, m.ID)
			}
		}
	}
}

// ProbeAll reports the applied index to each connected peer, measures the round trips, and saves the peers' reports.
func (c *Cluster) ProbeAll(ctx context.Context) {
	for _, m := range c.others() {
		if !c.checkRollback(ctx, m.ID) {
			continue
		}
		st, err := c.cfg.Node.Status(ctx)
		if err != nil {
			return
		}
		began := time.Now()
		if _, err := c.ping(ctx, m.ID, st.Applied); err == nil {
			c.cfg.RoundTrip(hex(m.ID), time.Since(began).Seconds())
		}
	}
	c.pings.mu.Lock()
	reported, unsaved := maps.Clone(c.pings.reported), c.pings.unsaved
	c.pings.unsaved = false
	c.pings.mu.Unlock()
	if unsaved {
		if err := c.cfg.PeerIndexes.SavePeerIndexes(reported); err != nil {
			c.log.Warn("cannot save the peers' indexes", "err", err)
		}
	}
}

// checkRollback reports whether the peer has confirmed the WAL's length, and ends the member if it is too short.
func (c *Cluster) checkRollback(ctx context.Context, id uint64) bool {
	if c.passed(id) {
		return true
	}
	reported, err := c.ping(ctx, id, 0)
	if err != nil {
		return false
	}
	c.pings.mu.Lock()
	passed := c.pings.passed[id] || reported <= c.cfg.StartIndex // after a concurrent pass, it may be an index of this run
	c.pings.passed[id] = passed
	c.pings.mu.Unlock()
	if !passed {
		c.LogLost(fmt.Errorf("the WAL ended at %d, but member %s knows that it had reached %d", c.cfg.StartIndex, hex(id), reported))
	}
	return passed
}

func (c *Cluster) ping(ctx context.Context, id, applied uint64) (reported uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	response, err := c.cfg.Transport.Call(ctx, id, peer.CallPing, protowire.AppendVarint(nil, applied))
	reported, _ = protowire.ConsumeVarint(response)
	return reported, err
}

// ServePing serves peer.CallPing.
func (c *Cluster) ServePing(from uint64, body []byte) []byte {
	applied, _ := protowire.ConsumeVarint(body)
	c.pings.mu.Lock()
	defer c.pings.mu.Unlock()
	if applied > c.pings.reported[from] {
		c.pings.reported[from], c.pings.unsaved = applied, true
	}
	return protowire.AppendVarint(nil, c.pings.reported[from])
}
