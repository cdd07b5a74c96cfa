package node

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

const (
	// commitFresh is for how long an applied entry proves that writes commit. It also
	// limits how often health checks write to the WAL.
	commitFresh = time.Second
	// commitTimeoutBase, plus two election timeouts, is how long a health check waits
	// for a commit.
	commitTimeoutBase = time.Second
)

// commitMonitor tells health checks whether writes commit and are applied here. A read
// cannot: it needs heartbeats, but no disk and no replication.
type commitMonitor struct {
	scheduler Scheduler

	mu   sync.Mutex    // protects the fields below
	last time.Time     // of the last applied batch
	next chan struct{} // closed at the next one; nil while no check waits
}

// applied is called after each applied batch.
func (c *commitMonitor) applied() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = c.scheduler.Now()
	if c.next != nil {
		close(c.next)
		c.next = nil
	}
}

// check returns nil if a batch was applied recently, or is within the timeout. probe
// must cause one on an idle cluster.
func (c *commitMonitor) check(ctx context.Context, timeout time.Duration, probe func()) error {
	c.mu.Lock()
	if c.scheduler.Now().Sub(c.last) < commitFresh {
		c.mu.Unlock()
		return nil
	}
	if c.next == nil {
		c.next = make(chan struct{})
	}
	next := c.next
	c.mu.Unlock()
	probe()
	late := fmt.Errorf("no write was committed and applied within %s: check the members' disks and connections", timeout)
	ctx, cancel := c.scheduler.WithTimeout(ctx, timeout, late)
	defer cancel()
	return c.scheduler.Wait(ctx, next)
}

// CheckCommits returns nil if writes commit and are applied here. On an idle cluster it commits an empty entry.
func (n *Node) CheckCommits(ctx context.Context) error {
	probe := func() { n.Do((*replica.Replica).Probe) }
	return n.commits.check(ctx, commitTimeoutBase+2*n.cfg.ElectionTimeout, probe)
}
