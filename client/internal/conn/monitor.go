package conn

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

const (
	// checkInterval is the time between checks of a healthy cluster, and deniedInterval that after a permanent error.
	checkInterval  = 5 * time.Second
	deniedInterval = time.Minute
	// standbyInterval is the time between checks of an endpoint that is not in use and keeps its connection.
	standbyInterval = 30 * time.Second
	// recheckInterval is the time between checks while they fail, and the shortest between any two.
	recheckInterval = 250 * time.Millisecond
	// checkTimeout bounds the check of one endpoint.
	checkTimeout = 5 * time.Second
	// outageAfter is how long checks must fail for the cluster to count as lost. It is longer than an election.
	outageAfter = 2 * time.Second
)

// redials spaces the attempts to reach other members during an outage. The first comes after about a second.
var redials = backoff.Policy{Min: 1500 * time.Millisecond, Max: 4 * time.Second}

// failure is a round of checks that ended with an error.
type failure struct {
	err       error // from Errors.Describe
	class     Class
	connected bool      // an endpoint was checked
	dialing   bool      // no endpoint was connected yet, and none had failed
	at        time.Time // when the round ended
}

// monitor checks that a member of the client's cluster serves linearizable requests: periodically, and whenever a request
// or stream has failed. If none does, it reports the outage, dials again and tries the advertised URLs.
type monitor struct {
	pool    *Pool
	wake    wakeup.Signal           // check now
	demand  atomic.Bool             // a caller has failed since the monitor last looked for other members
	failure atomic.Pointer[failure] // of the last round; nil if a member responded
	denial  atomic.Pointer[failure] // of the last round in which a member responded; nil if it succeeded
	outage  atomic.Pointer[failure] // why the cluster was lost; nil while it is not

	// Owned by run.
	failingSince time.Time
	outageLogged time.Time
	redialAt     time.Time
	redialCount  int
}

func (f *failure) error() error {
	if f == nil {
		return nil
	}
	return f.err
}

// Outage returns the error with which the present outage began, or nil. Each outage has its own value.
func (p *Pool) Outage() error { return p.monitor.outage.Load().error() }

// Trouble returns the latest error of the present outage, or nil.
func (p *Pool) Trouble() error {
	if p.monitor.outage.Load() == nil {
		return nil
	}
	return p.monitor.currentFailure().error()
}

// currentFailure returns the failure of the last round, unless the cluster has served a request since.
func (m *monitor) currentFailure() *failure {
	f := m.failure.Load()
	if f == nil || m.pool.quorum.Confirmed(f.at.Add(time.Nanosecond)) {
		return nil
	}
	return f
}

// Refusal returns the permanent error with which the cluster last responded to a check, or nil.
func (p *Pool) Refusal() error { return p.monitor.denial.Load().error() }

// Why returns why no member can serve a request now, or nil if no reason is known. The error matches only symptoms.
func (p *Pool) Why() error {
	ep := p.Ready(false)
	if ep == nil || ep.atLimit() != nil {
		if why := p.failures(); why != nil {
			return why
		}
	}
	// What a check found on a connection still holds while that connection is being replaced.
	if f := p.monitor.currentFailure(); f != nil && !f.dialing && (ep != nil || f.connected) {
		return symptom.New(f.err.Error()) // its kind and deadline are not the caller's
	}
	return nil
}

// callerFailed records that a caller could not use an endpoint.
func (m *monitor) callerFailed() {
	m.demand.Store(true)
	m.wake.Notify()
}

// run checks until the pool is closed.
func (m *monitor) run() {
	ctx := m.pool.ctx
	for {
		connected := m.pool.changes()
		healthy, f := m.findHealthy(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case healthy == nil:
			m.failing(f)
			if f.connected {
				connected = nil
			}
			waitFor(ctx, recheckInterval, connected)
		default:
			m.denial.Store(f)
			m.regained(healthy)
			m.checkStandbys(ctx, healthy)
			next := checkInterval
			if f != nil {
				next = deniedInterval
			}
			backoff.Sleep(ctx, recheckInterval)
			waitFor(ctx, next-recheckInterval, m.wake)
		}
	}
}

// waitFor returns after d, or earlier on a signal or the end of ctx.
func waitFor(ctx context.Context, d time.Duration, signal <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-signal:
	case <-ctx.Done():
	}
}

// findHealthy returns the first endpoint whose member responds, with its error if that is permanent. Otherwise it returns
// why none does. It tries the endpoint in use first, and the fallbacks last.
func (m *monitor) findHealthy(ctx context.Context) (*Endpoint, *failure) {
	pool, explain := m.pool, m.pool.cfg.Errors
	var f failure
	var at string
	var last error
	for _, ep := range byPreference(pool.all(), pool.InUse()) {
		if !ep.connected() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := pool.Check(limited, ep)
		cancel()
		if err == nil {
			return ep, nil
		}
		f.connected = true
		if ep.verdict.Load().standing == excluded {
			continue // the pool's failures have the reason
		}
		if at, last, f.class = ep.name, err, explain.Classify(err); f.class == Denied {
			f.err = explain.Describe(at, err, nil)
			return ep, &f
		}
		if status.Code(err) == codes.DeadlineExceeded {
			pool.Leave(ep)
			m.redial(ep)
		}
	}
	failures := pool.failures()
	f.err = explain.Describe(at, last, failures)
	f.dialing = !f.connected && failures == nil
	f.at = time.Now()
	return nil, &f
}

func byPreference(all []*Endpoint, inUse *Endpoint) []*Endpoint {
	rank := func(ep *Endpoint) int {
		switch {
		case ep.fallback:
			return 2
		case ep != inUse:
			return 1
		}
		return 0
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b *Endpoint) int { return rank(a) - rank(b) })
}

// checkStandbys keeps the other endpoints verified, so that a failover does not wait for a check, and another cluster
// among them is reported.
func (m *monitor) checkStandbys(ctx context.Context, healthy *Endpoint) {
	for _, ep := range m.pool.all() {
		v, interval := ep.current(), standbyInterval
		if !v.admits(true) {
			interval = checkInterval
		}
		if ep != healthy && ep.connected() && time.Since(v.at) >= interval {
			limited, cancel := context.WithTimeout(ctx, checkTimeout)
			_ = m.pool.identity.check(limited, ep, probeTimeout) // the verdict is the result
			cancel()
		}
	}
}

// regained records that the member at ep responds.
func (m *monitor) regained(ep *Endpoint) {
	pool := m.pool
	m.failure.Store(nil)
	m.demand.Store(false)
	if m.outage.Swap(nil) != nil {
		pool.cfg.Logger.WarnContext(loglimit.Essential(), "cluster regained",
			"endpoint", ep.name, "after", time.Since(m.failingSince).Round(time.Millisecond))
	}
	m.failingSince = time.Time{}
	switch {
	case ep.fallback:
		pool.useFallbacks(true) // the members may have changed
	case slices.ContainsFunc(pool.all(), func(ep *Endpoint) bool { return ep.fallback }):
		pool.current.Store(ep)
		pool.useFallbacks(false)
	}
}

// failing records that no member responds.
func (m *monitor) failing(f *failure) {
	pool, now := m.pool, time.Now()
	m.failure.Store(f)
	if m.failingSince.IsZero() {
		m.failingSince, m.redialAt, m.redialCount = now, now.Add(redials.Delay(0)), 0
	}
	if now.Sub(m.failingSince) >= outageAfter && m.outage.CompareAndSwap(nil, f) {
		pool.cfg.Logger.WarnContext(loglimit.Essential(), "cluster lost", "reason", f.err)
		m.outageLogged = now
		pool.cfg.Observer.OutageBegan()
	}
	if m.outage.Load() != nil && now.Sub(m.outageLogged) >= loglimit.Period {
		pool.cfg.Logger.WarnContext(loglimit.Essential(), "cluster is still lost",
			"for", now.Sub(m.failingSince).Round(time.Second), "reason", f.err)
		m.outageLogged = now
	}
	// Without demand nothing is changed: the client may be meant for serializable reads at one member.
	if now.Before(m.redialAt) || !m.demand.Swap(false) && pool.waiting.Load() == 0 {
		return
	}
	m.redialCount++
	m.redialAt = now.Add(redials.Delay(m.redialCount))
	pool.useFallbacks(true)
	if f.class == Failed {
		for _, ep := range pool.all() {
			if ep.connected() {
				m.redial(ep)
			}
		}
	}
}

// redial replaces the connection of ep, since its address may be a load balancer with a healthy member behind it.
// Requests in flight get a moment to finish.
func (m *monitor) redial(ep *Endpoint) {
	if ep.protected.Load() > 0 {
		return
	}
	m.pool.cfg.Logger.Debug("reconnecting", "endpoint", ep.name)
	old := ep.reconnect()
	closeLater := func() {
		backoff.Sleep(ep.ctx, recheckInterval)
		_ = old.Close()
	}
	if !m.pool.start(closeLater) {
		_ = old.Close()
	}
}
