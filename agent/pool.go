package agent

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// poolIdle is how long a pool outlives its last caller, who is likely to ask for more work.
const poolIdle = time.Second

// delivery is a job or message on its way to a caller.
type delivery struct {
	item *item
	ctx  context.Context // ends when it is lost
	job  *heldJob        // nil for a message
	// ttl and session are those of its worker, or zero for the client's default session.
	ttl     time.Duration
	session *client.Session
	// settle must be called once. It returns nil if the verdict has taken effect.
	settle func(context.Context, verdict) error
}

// source is where a pool gets its deliveries.
type source struct {
	// workers returns how many calls of pull are of use at once.
	workers func() int
	// pull offers deliveries to the pool until ctx ends. If it returns nil earlier, waiting callers get another worker.
	pull func(ctx context.Context, p *pool) error
}

// poolKey names a queue, or with a group a topic, and the process or host that the pool's workers stand for.
type poolKey struct {
	workSettings
	group  string
	caller caller.Process
}

// pools has a pool for each queue and group that has callers. The zero value is empty.
type pools struct {
	running sync.WaitGroup // the workers of all pools

	mu    sync.Mutex // protects byKey, and the pools' fields that change
	byKey map[poolKey]*pool
}

// pool passes the deliveries of one queue or group to the requests that wait for one, oldest request first.
type pool struct {
	*pools
	key        poolKey
	source     source
	ctx        context.Context // ends when the pool is idle or a worker fails
	cancel     context.CancelCauseFunc
	deliveries chan *delivery
	arrived    wakeup.Signal // waiting has grown

	callers int // that wait or hold a delivery
	waiting int
	workers int
	idle    *time.Timer
}

// join adds a waiting caller to a pool. It must call take, and later leave.
func (ps *pools) join(key poolKey, s source) *pool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.byKey[key]
	if p == nil {
		p = &pool{pools: ps, key: key, source: s, deliveries: make(chan *delivery), arrived: wakeup.New()}
		p.ctx, p.cancel = context.WithCancelCause(caller.With(context.Background(), key.caller))
		p.idle = time.AfterFunc(poolIdle, p.expire)
		if ps.byKey == nil {
			ps.byKey = make(map[poolKey]*pool)
		}
		ps.byKey[key] = p
	}
	p.callers++
	p.waiting++
	p.arrived.Notify()
	p.growLocked()
	return p
}

// close ends all pools, which have no callers, and waits for their workers.
func (ps *pools) close() {
	ps.mu.Lock()
	for _, p := range ps.byKey {
		p.endLocked(nil)
	}
	ps.mu.Unlock()
	ps.running.Wait()
}

// growLocked starts a worker if there are more callers than workers.
func (p *pool) growLocked() {
	if p.ctx.Err() != nil || p.waiting == 0 || p.workers >= min(p.callers, p.source.workers()) {
		return
	}
	p.workers++
	p.running.Go(func() {
		err := p.source.pull(p.ctx, p)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.workers--; err != nil {
			p.endLocked(err)
		}
		p.growLocked()
	})
}

func (p *pool) endLocked(err error) {
	if p.ctx.Err() == nil {
		delete(p.byKey, p.key)
		p.idle.Stop()
		p.cancel(err)
	}
}

func (p *pool) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.callers == 0 {
		p.endLocked(nil)
	}
}

// take waits for a delivery. It returns the cause if ctx ends or the pool fails first.
func (p *pool) take(ctx context.Context) (*delivery, error) {
	select {
	case d := <-p.deliveries:
		return d, nil
	case <-ctx.Done():
	case <-p.ctx.Done():
	}
	p.stopWaiting()
	return nil, cause(ctx, context.Cause(p.ctx))
}

func (p *pool) stopWaiting() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
}

func (p *pool) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.callers--; p.callers == 0 && p.ctx.Err() == nil {
		p.idle.Reset(poolIdle)
	}
}

// offer reports whether a caller has taken d in time. That caller then settles it.
func (p *pool) offer(d *delivery, patience time.Duration) bool {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case p.deliveries <- d:
		p.stopWaiting()
		return true
	case <-timer.C:
	case <-d.ctx.Done():
	}
	return false
}

// awaitCaller returns true when a caller is waiting, and false if the pool ends first. Only a sole worker may call it.
func (p *pool) awaitCaller() bool {
	for {
		p.mu.Lock()
		waiting := p.waiting
		p.mu.Unlock()
		if waiting > 0 {
			return true
		}
		select {
		case <-p.arrived:
		case <-p.ctx.Done():
			return false
		}
	}
}
