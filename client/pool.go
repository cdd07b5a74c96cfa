package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/connectivity"
)

// pool holds a connection to every endpoint and uses one of them at a time, until it fails.
//
// The order is shuffled, so that many clients do not all use the same member.
type pool struct {
	core      *core
	piped     bool                        // endpoints keep a pipe open
	endpoints atomic.Pointer[[]*endpoint] // never empty; the slice is replaced, not modified
	current   atomic.Pointer[endpoint]    // the one in use
	waiting   atomic.Int32                // callers that wait for a connection

	mu         sync.Mutex    // protects what follows, and serializes changes of endpoints
	changed    chan struct{} // closed and replaced whenever an endpoint becomes ready
	configured []string      // from Config.Endpoints or SetEndpoints
}

func (p *pool) all() []*endpoint {
	if list := p.endpoints.Load(); list != nil {
		return *list
	}
	return nil
}

// names returns the configured endpoints.
func (p *pool) names() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.configured)
}

// configure replaces all endpoints. After an error nothing has changed.
func (p *pool) configure(names []string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.replaceLocked(names, nil); err != nil {
		return err
	}
	p.configured = names
	return nil
}

// setFallbacks replaces the endpoints that are used besides the configured ones.
func (p *pool) setFallbacks(urls []string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replaceLocked(p.configured, urls)
}

// replaceLocked keeps the endpoints that stay, connects to the new ones, and retires the rest.
func (p *pool) replaceLocked(configured, fallbacks []string) error {
	old := p.all()
	var next, added []*endpoint
	for i, name := range slices.Concat(configured, fallbacks) {
		fallback := i >= len(configured)
		if slices.ContainsFunc(next, func(ep *endpoint) bool { return ep.name == name }) {
			continue
		}
		if ep := p.named(name); ep != nil && ep.fallback == fallback {
			next = append(next, ep)
			continue
		}
		ep, err := newEndpoint(p.core, name, fallback)
		if err != nil {
			for _, ep := range added {
				ep.close()
			}
			return err
		}
		next, added = append(next, ep), append(added, ep)
	}
	rand.Shuffle(len(next), func(i, j int) { next[i], next[j] = next[j], next[i] })
	p.endpoints.Store(&next)
	if !slices.Contains(next, p.current.Load()) {
		p.current.Store(next[0])
	}
	for _, ep := range added {
		p.connect(ep)
	}
	for _, ep := range old {
		if !slices.Contains(next, ep) {
			p.retire(ep)
		}
	}
	return nil
}

// connect starts the goroutines of a new endpoint.
func (p *pool) connect(ep *endpoint) {
	co := p.core
	started := co.start(func() {
		defer ep.close()
		p.supervise(ep.ctx, ep)
	})
	if !started {
		ep.close()
	} else if p.piped {
		co.start(func() { co.keepPipe(ep.ctx, ep) })
	}
}

// retire closes an endpoint that was removed, after the requests in flight have had time to finish.
func (p *pool) retire(ep *endpoint) {
	ep.retired.Store(true)
	p.core.guide.forget(ep)
	for _, h := range p.core.watches {
		h.Moved()
	}
	p.core.start(func() {
		p.core.sleep(ep.ctx, drainTimeout)
		ep.close()
	})
}

// close closes all connections, which fails everything in flight.
func (p *pool) close() {
	for _, ep := range p.all() {
		ep.close()
	}
}

// supervise keeps one endpoint connected and notices when it hangs. It runs until ctx is done.
func (p *pool) supervise(ctx context.Context, ep *endpoint) {
	log := p.core.log.With("endpoint", ep.name)
	for up := false; ctx.Err() == nil; {
		conn := ep.conn.Load()
		state := conn.GetState()
		if up && state != connectivity.Ready {
			up = false
			log.Info("connection lost")
		}
		switch state {
		case connectivity.Idle:
			conn.Connect()
		case connectivity.Ready:
			if !up {
				up = true
				log.Debug("connected")
				ep.failure.Store(nil)
				ep.heard(p.core.clock.now())
			}
			p.announce() // also when a loss in between was too short to be seen here
		case connectivity.TransientFailure:
			ep.explain(ctx)
		}
		wait, cancel := context.WithTimeout(ctx, probeInterval)
		changed := conn.WaitForStateChange(wait, state)
		cancel()
		if !changed && state == connectivity.Ready && ep.hangs(ctx, p.core.clock.now()) {
			log.Warn("endpoint is not responding; closing its connection")
			why := "the member is not responding"
			ep.failure.Store(&why)
			p.leave(ep)
			ep.reset()
		}
	}
}

// announce wakes all that wait for an endpoint.
func (p *pool) announce() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *pool) changes() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// pick returns the endpoint in use, or switches to another that is ready, or waits for one.
func (p *pool) pick(ctx context.Context) (*endpoint, error) {
	if ep := p.ready(); ep != nil {
		return ep, nil
	}
	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	notify(p.core.monitor.wake)
	for {
		changed := p.changes() // before looking, so that nothing is missed in between
		if ep := p.ready(); ep != nil {
			return ep, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			p.core.monitor.failed()
			if why := p.failures(); why != nil {
				return nil, fmt.Errorf("%w (%w)", ctxError(ctx), why)
			}
			return nil, ctxError(ctx)
		case <-p.core.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// ready returns a connected endpoint, by preference the current one, or nil.
func (p *pool) ready() *endpoint {
	ep := p.current.Load()
	if ep.ready() {
		return ep
	}
	return p.switchFrom(ep)
}

// inUse returns the current endpoint, connected or not.
func (p *pool) inUse() *endpoint { return p.current.Load() }

// use makes ep the current endpoint.
func (p *pool) use(ep *endpoint) { p.current.Store(ep) }

// leave stops using an endpoint that has failed, if another is connected.
func (p *pool) leave(ep *endpoint) {
	p.core.monitor.failed()
	p.core.guide.forget(ep)
	if p.current.Load() == ep {
		p.switchFrom(ep)
	}
}

// switchFrom makes the next connected endpoint after from the current one, and returns it.
func (p *pool) switchFrom(from *endpoint) *endpoint {
	all := p.all()
	at := slices.Index(all, from) // -1 if it was removed
	for i := range all {
		to := all[(at+1+i)%len(all)]
		if to == from || !to.ready() {
			continue
		}
		if p.current.CompareAndSwap(from, to) {
			p.core.log.Debug("using another endpoint", "from", from.name, "to", to.name)
		}
		return to
	}
	return nil
}

// named returns the endpoint with that name, or nil.
func (p *pool) named(name string) *endpoint {
	for _, ep := range p.all() {
		if ep.name == name {
			return ep
		}
	}
	return nil
}

// failures says why endpoints are not connected; nil if no reason is known.
func (p *pool) failures() error {
	var why []string
	for _, ep := range p.all() {
		if failure := ep.failure.Load(); failure != nil {
			why = append(why, ep.name+": "+*failure)
		}
	}
	if len(why) == 0 {
		return nil
	}
	slices.Sort(why) // the order of the endpoints is random
	return errors.New(strings.Join(why, "; "))
}
