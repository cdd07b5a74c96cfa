package conn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// drainTimeout is how long requests in flight may continue at an endpoint that was removed.
const drainTimeout = time.Second

// Pool holds a connection to every endpoint and uses one of them at a time, until it fails. The order is shuffled to
// spread clients over the members. A Pool is safe for concurrent use.
type Pool struct {
	cfg       Config
	transport Transport // adds credentials, and verifies nothing
	identity  *identity
	leader    *leaderTracker
	monitor   *monitor
	quorum    *Quorum

	endpoints atomic.Pointer[[]*Endpoint] // never empty; the slice is replaced, not modified
	current   atomic.Pointer[Endpoint]    // the one in use
	waiting   atomic.Int32                // callers that wait in Pick

	mu         sync.Mutex    // protects what follows, and serializes changes of endpoints
	changed    chan struct{} // closed and replaced whenever an endpoint may have become usable
	configured []string

	ctx     context.Context // done when the pool is closed
	cancel  context.CancelFunc
	startMu sync.Mutex // orders wg.Go before wg.Wait
	wg      sync.WaitGroup
}

// New checks cfg and starts connecting. The caller must Close the pool.
func New(cfg Config) (*Pool, error) {
	pin, err := parsePin(cfg.ClusterID)
	if err != nil {
		return nil, err
	}
	p := &Pool{cfg: cfg, transport: withCredentials(wire{}, cfg), changed: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.quorum = newQuorum(p)
	p.identity = &identity{pool: p, prober: prober{p.transport, cfg.Errors, p.quorum.measure}, pin: pin, surveying: make(chan struct{}, 1)}
	p.leader = newLeaderTracker(p)
	p.monitor = &monitor{pool: p, wake: wakeup.New()}
	if err := p.SetEndpoints(cfg.Endpoints); err != nil {
		p.cancel()
		return nil, err
	}
	p.start(p.monitor.run)
	return p, nil
}

// Close closes all connections, which fails everything in flight, and waits for the pool's goroutines.
func (p *Pool) Close() {
	p.startMu.Lock()
	p.cancel()
	p.startMu.Unlock()
	for _, ep := range p.all() {
		ep.close()
	}
	p.wg.Wait()
}

// start runs f on a goroutine that Close waits for. It returns false if the pool is closed.
func (p *Pool) start(f func()) bool {
	p.startMu.Lock()
	defer p.startMu.Unlock()
	if p.ctx.Err() != nil {
		return false
	}
	p.wg.Go(f)
	return true
}

func (p *Pool) all() []*Endpoint {
	if list := p.endpoints.Load(); list != nil {
		return *list
	}
	return nil
}

func (p *Pool) configuredEndpoints() []*Endpoint {
	return slices.DeleteFunc(slices.Clone(p.all()), func(ep *Endpoint) bool { return ep.fallback })
}

// Len returns the number of endpoints, including fallbacks.
func (p *Pool) Len() int { return len(p.all()) }

// Named returns the endpoint with that name, or nil.
func (p *Pool) Named(name string) *Endpoint {
	for _, ep := range p.all() {
		if ep.name == name {
			return ep
		}
	}
	return nil
}

// Endpoints returns the configured endpoints.
func (p *Pool) Endpoints() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.configured)
}

// SetEndpoints replaces the configured endpoints. Unless they are the same, it drops the fallbacks and forgets the
// advertised URLs. After an error nothing has changed.
func (p *Pool) SetEndpoints(names []string) error {
	p.identity.mu.Lock()
	defer p.identity.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.configured
	if !slices.Equal(slices.Sorted(slices.Values(old)), slices.Sorted(slices.Values(names))) {
		if err := p.replaceLocked(names, nil); err != nil {
			return err
		}
		p.identity.endpointsChangedLocked(slices.ContainsFunc(names, func(name string) bool { return slices.Contains(old, name) }))
	}
	p.configured = names
	return nil
}

// useFallbacks adds the usable advertised URLs to the configured endpoints, or removes them.
func (p *Pool) useFallbacks(use bool) {
	p.identity.mu.Lock()
	defer p.identity.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	var urls []string
	if use && !p.cfg.DisableFallback && p.cfg.Dialer == nil {
		urls = usableFallbacks(p.identity.advertised, p.configured, p.cfg.TLS)
	}
	if err := p.replaceLocked(p.configured, urls); err != nil {
		p.cfg.Logger.Warn("cannot use the members' advertised URLs", "error", err)
	}
}

// replaceLocked keeps the endpoints that stay, connects to the new ones, and retires the rest.
func (p *Pool) replaceLocked(configured, fallbacks []string) error {
	old := p.all()
	var next, added []*Endpoint
	for i, name := range slices.Concat(configured, fallbacks) {
		fallback := i >= len(configured)
		if slices.ContainsFunc(next, func(ep *Endpoint) bool { return ep.name == name }) {
			continue
		}
		if ep := p.Named(name); ep != nil && ep.fallback == fallback {
			next = append(next, ep)
			continue
		}
		ep, err := newEndpoint(p.ctx, p.cfg, name, fallback)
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
func (p *Pool) connect(ep *Endpoint) {
	started := p.start(func() {
		defer ep.close()
		p.supervise(ep.ctx, ep)
	})
	if !started {
		ep.close()
	} else if len(p.cfg.DialOptions) == 0 { // interceptors would not see the requests on a pipe
		p.start(func() { p.keepPipe(ep.ctx, ep) })
	}
}

// retire closes an endpoint that was removed, after the requests in flight have had time to finish.
func (p *Pool) retire(ep *Endpoint) {
	ep.retired.Store(true)
	p.leader.forget(ep)
	p.cfg.Observer.EndpointChanged()
	p.start(func() {
		backoff.Sleep(ep.ctx, drainTimeout)
		ep.close()
	})
}

// announce wakes all that wait for an endpoint.
func (p *Pool) announce() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *Pool) changes() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// Pick returns the endpoint in use, or switches to another that is usable, or waits for one. If ctx ends first, the error
// has its error and cause, and the reason from [Pool.Why].
func (p *Pool) Pick(ctx context.Context) (*Endpoint, error) {
	if ep := p.Ready(false); ep != nil {
		return ep, nil
	}
	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	p.monitor.wake.Notify()
	for {
		changed := p.changes() // before looking, so that no change is missed
		if ep := p.Ready(false); ep != nil {
			return ep, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			p.monitor.callerFailed()
			if why := p.Why(); why != nil {
				return nil, fmt.Errorf("%w (%w)", ContextError(ctx), why)
			}
			return nil, ContextError(ctx)
		case <-p.ctx.Done():
			return nil, errclass.ErrClosed
		}
	}
}

// ContextError returns why ctx is done: its error, and its cause if that differs.
func ContextError(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// Ready returns a usable endpoint without waiting, or nil. It prefers the leader's for a write, and then the one in use.
func (p *Pool) Ready(write bool) *Endpoint {
	if write {
		if ep := p.leader.forWrites(); ep != nil {
			return ep
		}
	}
	ep := p.current.Load()
	if ep.usable() {
		return ep
	}
	return p.switchFrom(ep)
}

// InUse returns the current endpoint, usable or not.
func (p *Pool) InUse() *Endpoint { return p.current.Load() }

// Leave reports that a request or stream has failed at ep. The pool switches to another endpoint if one is usable.
func (p *Pool) Leave(ep *Endpoint) {
	for _, other := range p.all() {
		if other.current().proxied {
			other.generation.Add(1) // a proxy changes its backend without closing the client's connection
		}
	}
	p.monitor.callerFailed()
	p.leader.forget(ep)
	if p.current.Load() == ep {
		p.switchFrom(ep)
	}
}

// switchFrom makes the next usable endpoint after from the current one, and returns it.
func (p *Pool) switchFrom(from *Endpoint) *Endpoint {
	all := p.all()
	at := slices.Index(all, from) // -1 if it was removed
	for i := range all {
		to := all[(at+1+i)%len(all)]
		if to == from || !to.usable() {
			continue
		}
		if p.current.CompareAndSwap(from, to) {
			p.cfg.Logger.Debug("using another endpoint", "from", from.name, "to", to.name)
		}
		return to
	}
	return nil
}

// failures says why endpoints are not usable; nil if no reason is known.
func (p *Pool) failures() error {
	var why []string
	for _, ep := range p.all() {
		if limit := ep.atLimit(); limit != nil {
			why = append(why, ep.name+": "+limit.Message())
		} else if failure := ep.failure.Load(); failure != nil {
			why = append(why, ep.name+": "+*failure)
		} else if v := ep.verdict.Load(); v.standing == excluded {
			why = append(why, ep.name+": "+v.reason)
		}
	}
	if len(why) == 0 {
		return nil
	}
	slices.Sort(why) // the order of the endpoints is random
	// gRPC reports why a connection failed only as text, so the reasons get their type here.
	return symptom.New(strings.Join(why, "; "))
}

// acquire takes a lock that is a channel of capacity 1. The error is a gRPC status.
func acquire(ctx context.Context, lock chan struct{}) error {
	select {
	case lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// within returns ctx limited to d, or unchanged if d is 0.
func within(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if d == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}
