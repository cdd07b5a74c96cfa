package discovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// defaultKeepLost is how long a Provider falls back on lost instances.
const defaultKeepLost = 5 * time.Minute

// ProviderOption is an option of NewProvider.
type ProviderOption interface{ applyProvider(*providerOptions) }

type providerOptions struct {
	watch    watchOptions
	ejection Ejection
}

type providerOption func(*providerOptions)

func (f providerOption) applyProvider(o *providerOptions) { f(o) }

// WithEjection sets when instances that fail are no longer used.
func WithEjection(e Ejection) ProviderOption {
	return providerOption(func(o *providerOptions) { o.ejection = e })
}

// Provider follows the instances of a service and picks one for each request. It is safe for concurrent use.
type Provider[M any] struct {
	src       follow.Source
	beginWait func(context.Context) client.Wait
	log       *slog.Logger
	service   string
	strategy  Strategy[M]
	ejection  Ejection
	cancel    context.CancelFunc
	ended     chan struct{} // closed when the goroutine is gone
	synced    chan struct{} // closed when the service was read once
	warned    sync.Once     // of a key that does not suit the strategy

	mu       sync.Mutex // protects what follows, and each conduct
	known    candidateSet[M]
	troubled time.Time     // until then, an instance may be ejected or failing
	holdOff  int           // picks until a failing instance is offered to the strategy again
	err      error         // why the service cannot be watched, or why an instance is left out
	changed  chan struct{} // closed and replaced when known or err changes
}

// NewProvider starts to watch the service. The caller must Close the Provider.
func NewProvider[M any](c *client.Client, service string, s Strategy[M], opts ...ProviderOption) *Provider[M] {
	o := providerOptions{watch: watchOptions{keepLost: defaultKeepLost}}
	for _, opt := range opts {
		opt.applyProvider(&o)
	}
	o.watch.observe(c, service)
	p := newProvider(c, reporter.For(c, service).Log, service, s, o)
	p.beginWait = c.BeginWait
	return p
}

func newProvider[M any](src follow.Source, log *slog.Logger, service string, s Strategy[M], o providerOptions) *Provider[M] {
	ctx, cancel := context.WithCancel(context.Background())
	p := &Provider[M]{
		beginWait: func(context.Context) client.Wait { return client.Wait{} },
		src:       src, log: log, service: service, strategy: s, ejection: o.ejection.withDefaults(), cancel: cancel,
		ended: make(chan struct{}), synced: make(chan struct{}), changed: make(chan struct{}),
		known: candidateSet[M]{byID: make(map[string]*Candidate[M])},
	}
	go p.run(ctx, o.watch)
	return p
}

// run follows the service until Close.
func (p *Provider[M]) run(ctx context.Context, o watchOptions) {
	defer close(p.ended)
	report := o.reporter(p.log)
	refused := func(err error) {
		p.fail(err)
		report(ctx, err)
	}
	t := newTracker[M](p.service, o.keepLost, report)
	err := retry.Always(ctx, refused, func() error {
		for deltas, err := range t.follow(ctx, p.src) {
			if err != nil {
				return err
			}
			p.update(t, deltas)
		}
		return nil
	})
	if ctx.Err() == nil { // the client is closed; the known instances stay in use
		refused(err)
		<-ctx.Done()
	}
}

// fail records a permanent error for Pick, and ends its wait for the first snapshot.
func (p *Provider[M]) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	p.announceLocked()
}

// awaitSynced waits until the service has been read once. It returns ErrClosed after Close.
func (p *Provider[M]) awaitSynced(ctx context.Context) error {
	select {
	case <-p.ended:
		return ErrClosed
	default:
	}
	select {
	case <-p.synced:
		return nil
	default:
	}
	wait := p.beginWait(ctx)
	var err error
	select {
	case <-p.synced:
	case <-p.ended:
		err = ErrClosed
	case <-ctx.Done():
		err = retry.Why(ctx)
	}
	return wait.End(err)
}

// announceLocked wakes those who wait.
func (p *Provider[M]) announceLocked() {
	close(p.changed)
	p.changed = make(chan struct{})
	select {
	case <-p.synced:
	default:
		close(p.synced)
	}
}

// update applies changes that have arrived together. Picks see only the last state, so none
// goes to an instance that came and went during an outage.
func (p *Provider[M]) update(t *tracker[M], deltas deltas[M]) {
	var ids []string
	changed := false
	for d := range deltas {
		ids, changed = append(ids, d.IDs...), true
	}
	if !changed {
		return
	}
	stale := t.stale()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.known.byState[Lost].items {
		ids = append(ids, c.ID)
	}
	for _, id := range ids {
		if in, ok := t.dir.Record(id); ok {
			p.known.put(in)
		} else if _, kept := slices.BinarySearchFunc(stale, id, compareID); !kept {
			p.known.remove(id)
		}
	}
	for _, in := range stale {
		p.known.put(in)
	}
	p.err = t.dir.Err()
	p.announceLocked()
}

// Pick chooses an instance for a request. The caller must call done with the request's error when it finishes. Errors
// other than context.Canceled count toward the instance's ejection, which is logged. Pass nil for an error that is the
// service's regular response, such as "not found". Later calls to done do nothing. It is a wait.
//
// Pick waits only for the first read of the service. After that it needs no cluster: during an outage, or if all
// instances are lost at once, it picks from the last known ones.
//
// Errors include [ErrClosed], ctx's error, and [ErrNoInstance], with the reason if the cluster rejects the read or an
// instance does not decode (a [*client.DecodeError]). A nil strategy is [client.ErrInvalid].
func (p *Provider[M]) Pick(ctx context.Context) (in Instance[M], done func(error), err error) {
	return p.PickKey(ctx, "")
}

// PickKey is like Pick, for a strategy that uses the request's key, such as [ConsistentHash]. A key that a built-in
// strategy ignores or lacks is logged once. It is a wait.
func (p *Provider[M]) PickKey(ctx context.Context, key string) (in Instance[M], done func(error), err error) {
	if err := checkStrategy(p.strategy); err != nil {
		return in, nil, fmt.Errorf("pick an instance of %q: %w", p.service, err)
	}
	if err := p.awaitSynced(ctx); err != nil {
		return in, nil, fmt.Errorf("pick an instance of %q: %w", p.service, err)
	}
	if mistake := keyMistake(p.strategy, key); mistake != "" {
		p.warned.Do(func() { p.log.Warn(mistake) })
	}
	c, err := p.choose(key, time.Now())
	if err != nil {
		return in, nil, fmt.Errorf("pick an instance of %q: %w", p.service, err)
	}
	c.usage.inFlight.Add(1)
	var once sync.Once
	return c.Instance, func(err error) { once.Do(func() { p.done(c, err) }) }, nil
}

// choose asks the strategy, without holding the lock.
func (p *Provider[M]) choose(key string, now time.Time) (*Candidate[M], error) {
	p.mu.Lock()
	candidates, readers := p.known.pickable().read()
	troubled, err := now.Before(p.troubled), p.err
	if troubled {
		candidates = p.healthiestLocked(candidates, now)
	}
	p.mu.Unlock()
	if isBuiltIn(p.strategy) { // another one may keep the slice
		defer readers.Add(-1)
	}
	switch {
	case len(candidates) == 0 && err != nil:
		return nil, fmt.Errorf("%w: %w", ErrNoInstance, err)
	case len(candidates) == 0:
		return nil, ErrNoInstance
	}
	c := p.strategy.Choose(candidates, key)
	if troubled {
		p.mu.Lock()
		defer p.mu.Unlock()
		if c.usage.conduct.failing(now) {
			p.holdOff = probeEvery - 1
		}
	}
	return c, nil
}

// healthiestLocked leaves out the candidates that are ejected, and the failing ones unless a
// probe is due. It never leaves out all.
func (p *Provider[M]) healthiestLocked(candidates []*Candidate[M], now time.Time) []*Candidate[M] {
	candidates = prefer(candidates, func(c *Candidate[M]) bool { return !c.usage.conduct.ejected(now) })
	if p.holdOff == 0 {
		return candidates
	}
	p.holdOff--
	return prefer(candidates, func(c *Candidate[M]) bool { return !c.usage.conduct.failing(now) })
}

// done records the outcome of a request, and logs a penalty.
func (p *Provider[M]) done(c *Candidate[M], err error) {
	c.usage.inFlight.Add(-1)
	if errors.Is(err, context.Canceled) {
		return
	}
	now := time.Now()
	penalty, until := p.record(c.usage, err, now)
	if penalty != "" {
		details := append([]any{"addr", c.Addr, "for", until.Sub(now)}, report.ErrorAttrs(callback.Checked(err))...)
		p.log.With("instance", c.ID).Warn(penalty, details...)
	}
}

// record counts the outcome of a request. If that begins a penalty, it returns the log message and the penalty's end.
func (p *Provider[M]) record(u *usage, err error, now time.Time) (penalty string, until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		if u.conduct.failing(now) {
			p.holdOff = 0 // the others may have recovered too
		}
		u.conduct.success(now)
		return "", time.Time{}
	}
	if !u.conduct.failure(now, p.ejection) {
		return "", time.Time{}
	}
	pickable := p.known.pickable().items
	ejected := 1 // with this one
	for _, c := range pickable {
		if c.usage.conduct.ejected(now) {
			ejected++
		}
	}
	if ejected*100 > len(pickable)*p.ejection.Share {
		if !u.conduct.failing(now) {
			penalty = "requests to an instance fail; it stays in use so that not too many are ejected"
		}
		until = u.conduct.markFailing(now, p.ejection)
	} else {
		penalty = "instance is ejected because its requests fail"
		until = u.conduct.eject(now, p.ejection)
	}
	if until.After(p.troubled) {
		p.troubled = until
	}
	return penalty, until
}

// Instances returns the instances that can receive requests, including ejected ones, sorted by id. stale reports that
// the service has none, and that these are the last known. It does not block.
func (p *Provider[M]) Instances() (instances []Instance[M], stale bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.known.pickable().items {
		instances = append(instances, c.Instance)
	}
	return instances, len(p.known.byState[Lost].items) > 0
}

// Wait waits until the instances that requests go to satisfy ok, for example until there are enough of them. It returns
// the error of ctx when that ends first, and [ErrClosed] after Close. It is a wait.
func (p *Provider[M]) Wait(ctx context.Context, ok func(instances []Instance[M], stale bool) bool) (err error) {
	wait := p.beginWait(ctx)
	defer func() { err = wait.End(err) }()
	for {
		p.mu.Lock()
		changed := p.changed // before looking, so that nothing is missed in between
		p.mu.Unlock()
		if ok(p.Instances()) {
			return nil
		}
		select {
		case <-changed:
		case <-p.ended:
			return fmt.Errorf("wait for instances of %q: %w", p.service, ErrClosed)
		case <-ctx.Done():
			return fmt.Errorf("wait for instances of %q: %w", p.service, retry.Why(ctx))
		}
	}
}

// Close stops the Provider and waits for its goroutine. Later picks fail with [ErrClosed].
func (p *Provider[M]) Close() {
	p.cancel()
	<-p.ended
}
