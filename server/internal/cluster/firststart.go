package cluster

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// A member that has lost data must not take part under its old id: the majority counts on entries that it acknowledged
// and on votes that it gave. There are five checks:
//
//  1. Before an empty directory is bootstrapped, the peers that respond at once are asked (checkNew).
//  2. A founder with an empty WAL ignores raft messages until enough peers have responded (checkFirstStart). A single
//     founder, which knows no peer, first listens for members that were added later (AwaitFounding).
//  3. Two members compare their views whenever one connects to the other (Verify).
//  4. Each peer remembers how far the member had come; a shorter WAL was rolled back (checkRollback).
//  5. A heartbeat tells a follower what it has acknowledged to this leader (replica.ErrLogLost).
//
// All but the first leave a marker in the directory, so that later starts and Examine agree.

// firstStartBackoff paces the rounds of checkFirstStart.
var firstStartBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// firstStartLogInterval is how often a waiting founder says what it waits for.
const firstStartLogInterval = 5 * time.Second

// checkFirstStart opens a founder with an empty WAL to raft messages once identity.MayStart allows it. Until then it
// could not reach a quorum anyway, so it asks without a deadline.
func (c *Cluster) checkFirstStart() {
	if !c.cfg.FirstStart {
		return
	}
	logged := time.Now()
	for n := 0; ; n++ {
		self := c.self(0)
		// The first response may be that of another emptied member, so only one with a history is decisive.
		p := poll(c.stopped, peerURLsOf(c.others()), c.cfg.Secure, func(v identity.View) bool {
			return c.meet(v) == nil && !v.Blank()
		})
		if c.cfg.PeersBound {
			p.Loading = 0
		}
		if identity.MayStart(self, p, c.cfg.WaitForAllFounders) {
			c.unverified.Store(false)
			return
		}
		if time.Since(logged) >= firstStartLogInterval {
			logged = time.Now()
			c.log.Info("waiting for the other founders, any of which may have this cluster's data", "founders", len(self.Members),
				"responding", 1+len(p.Views), "loading", p.Loading, "wait-for-all-founders", c.cfg.WaitForAllFounders)
		}
		if !firstStartBackoff.Wait(c.stopped, n) {
			return
		}
	}
}

// checkSingleFounder ends an empty single founder to which a member of its cluster id connects. Releases before 0.3.0
// say no more than that.
func (c *Cluster) checkSingleFounder(peer uint64) {
	if self := c.self(peer); self.Blank() && len(self.Members) == 1 {
		c.LogLost(errors.New("member " + hex(peer) + ", which was added to its cluster, connects to it"))
	}
}

// LogLost ends a member whose WAL is shorter than a peer knows it to have been.
func (c *Cluster) LogLost(evidence error) { c.dataLost(identity.RolledBack(c.Self(), evidence)) }

func (c *Cluster) dataLost(reason error) {
	c.barred.Store(true)
	c.lost.Do(func() { c.cfg.DataLost(reason) })
}
