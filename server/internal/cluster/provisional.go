package cluster

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// ErrStartAgain means that a waiting founder has stored the ids under which a running cluster expects it.
var ErrStartAgain = errors.New("the member must be started again")

const (
	// singleFounderWait is how long a single founder, which has no peer to ask, listens for members of an earlier cluster
	// at its address: twice the longest pause between their attempts to connect, or half an election timeout if that is more.
	singleFounderWait = 500 * time.Millisecond
	// introductionLife is how long the view of a member that has connected counts as a response.
	introductionLife = 5 * time.Second
	// A waiting founder first logs its reason after firstWaitLog, which an ordinary founding does not take.
	firstWaitLog, waitLogInterval = time.Second, 5 * time.Second
)

// roundBackoff paces a waiting founder's polls.
var roundBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// undecided is the state of a founder until identity.Decide admits it to raft or ends it.
type undecided struct {
	waitsFor atomic.Pointer[identity.Decision] // the last decision to wait

	mu           sync.Mutex // protects the rest, and is held while a decision is carried out
	ended        bool
	introduced   identity.View // of the last member with a history that has connected
	introducedAt time.Time
}

// FoundingWait returns why the member waits for the other founders, and what to do. It returns nil if the member does
// not wait, or has not waited longer than an ordinary founding takes.
func (c *Cluster) FoundingWait() error {
	d := c.undecided.waitsFor.Load()
	if d == nil || c.admitted.Load() {
		return nil
	}
	return fmt.Errorf("%w: %w", symptom.ErrAwaitsFounders, d.Reason)
}

// StartRaft starts raft's clock. An undecided single founder would elect itself at once, so its clock starts when it is
// admitted.
func (c *Cluster) StartRaft() {
	if !c.isSingleFounder() {
		c.cfg.Node.Start()
	}
}

func (c *Cluster) isSingleFounder() bool { return c.cfg.Stored.Undecided() && !c.cfg.Stored.HasPeers }

// awaitDecision polls the other founders until this one is admitted or has ended. It has no deadline: without the others
// there is no quorum anyway.
func (c *Cluster) awaitDecision() {
	if c.isSingleFounder() && !c.cfg.NewPeerAddress {
		backoff.Sleep(c.stopped, max(singleFounderWait, c.cfg.ElectionTimeout/2))
	}
	overdue := time.Now().Add(firstWaitLog)
	nextLog := overdue
	for round := 0; !c.admitted.Load(); round++ {
		d := c.decide(c.pollFounders())
		if d.Action != identity.Wait {
			return
		}
		if time.Now().After(overdue) {
			c.undecided.waitsFor.Store(&d)
		}
		if time.Now().After(nextLog) {
			c.log.Warn("waiting for the other founders", "reason", d.Reason, "wait-for-all-founders", c.cfg.Settings.WaitForAll)
			nextLog = time.Now().Add(waitLogInterval)
		}
		if !roundBackoff.Wait(c.stopped, round) {
			return
		}
	}
}

// pollFounders asks the other founders, and adds the view of a member that has connected meanwhile.
func (c *Cluster) pollFounders() identity.Poll {
	p := poll(c.stopped, peerURLsOf(c.others()), c.cfg.Network, func(v identity.View) bool {
		return v.HasLeader && v.At(c.cfg.Settings.PeerURLs).ID != 0
	})
	if c.cfg.PeersBound {
		p.Loading = nil
	}
	c.undecided.mu.Lock()
	defer c.undecided.mu.Unlock()
	if time.Since(c.undecided.introducedAt) < introductionLife {
		p.Add(c.undecided.introduced)
	}
	return p
}

// considerPeer decides on the view of a member with a history that has connected, or to which this one has. It returns an
// error while this member is not admitted.
func (c *Cluster) considerPeer(v identity.View) error {
	c.undecided.mu.Lock()
	c.undecided.introduced = v
	c.undecided.introducedAt = time.Now()
	c.undecided.mu.Unlock()
	c.decide(identity.Poll{Views: []identity.View{v}})
	if !c.admitted.Load() {
		return fmt.Errorf("this member has not joined the cluster of %s", v.Sender())
	}
	return nil
}

// decide carries out the decision on a poll, unless an earlier one has admitted or ended the member.
func (c *Cluster) decide(p identity.Poll) identity.Decision {
	self := c.self(0).View
	d := identity.Decide(c.cfg.Settings, self, p)
	c.undecided.mu.Lock()
	defer c.undecided.mu.Unlock()
	// A poll that the member's end has interrupted lacks responses.
	if d.Action == identity.Wait || c.admitted.Load() || c.undecided.ended || c.stopped.Err() != nil {
		return d
	}
	if d.KeepsSeed(self) {
		c.admitted.Store(true)
		if c.isSingleFounder() {
			c.cfg.Node.Start()
		}
		return d
	}
	c.undecided.ended = true
	switch {
	case d.Action == identity.Join:
		seed := joiner(d)
		c.cfg.FallBack(&seed, fmt.Errorf("%w: cluster %s expects it as member %s", ErrStartAgain, hex(seed.Identity.ClusterID), hex(d.As.ID)))
	case c.cfg.ListsPeers:
		c.cfg.FallBack(nil, d.Reason)
	default: // the next start has no peer to ask, and must not found a cluster
		c.dataLost(d.Reason)
	}
	return d
}
