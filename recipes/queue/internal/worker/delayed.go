package worker

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// delayedIdle is how long a client without workers remembers a queue's delayed jobs.
const delayedIdle = 10 * time.Minute

// incarnation identifies a queue among those of its name.
type incarnation struct {
	epoch   uint64
	created int64
}

// delayedPool passes what members have learned about a queue's delayed jobs to later ones, such as those of the next
// Receive.
type delayedPool struct {
	mu   sync.Mutex // protects free
	free []*scheduler.DelayedGroups
}

// holdDelayed returns a value for one member, which calls release when its loop has ended. c has the queue's namespace.
func holdDelayed(c *client.Client, queue *store.Queue) (_ *scheduler.DelayedGroups, release func()) {
	key := incarnation{epoch: queue.Epoch, created: queue.Created}
	pool, releasePool := shared.NewRef(c, key, shared.Config[delayedPool]{Idle: delayedIdle}).Hold()
	d := pool.take()
	return d, func() {
		pool.put(d)
		releasePool()
	}
}

func (p *delayedPool) take() *scheduler.DelayedGroups {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) == 0 {
		return &scheduler.DelayedGroups{}
	}
	last := len(p.free) - 1
	d := p.free[last]
	p.free = slices.Delete(p.free, last, last+1)
	return d
}

func (p *delayedPool) put(d *scheduler.DelayedGroups) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free = append(p.free, d)
}
