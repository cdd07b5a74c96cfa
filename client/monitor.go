package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// checkInterval is the time between two checks of a healthy cluster, and refusedInterval that after a permanent error.
	checkInterval   = 5 * time.Second
	refusedInterval = time.Minute
	// recheckInterval is the time between two checks while they fail, and the shortest between any two.
	recheckInterval = 250 * time.Millisecond
	// checkTimeout is how long a member may take over a check before it counts as hung.
	checkTimeout = 5 * time.Second
	// outageAfter is how long checks must fail for the cluster to count as lost: longer than an election takes.
	outageAfter = 2 * time.Second
)

// redials spaces the attempts to reach other members during an outage. The first comes after about a second.
var redials = backoff.Policy{Min: 1500 * time.Millisecond, Max: 4 * time.Second}

// monitor checks that some member serves linearizable requests: periodically, and whenever a request or stream has failed.
// When none does, it reports the outage, and looks for other members by dialing again and through the advertised URLs.
type monitor struct {
	core    *core
	wake    chan struct{}         // capacity 1: check now
	demand  atomic.Bool           // a caller has failed since the monitor last looked for other members
	failure atomic.Pointer[Error] // of the last check; nil if it succeeded
	refusal atomic.Pointer[Error] // the permanent error of the last check that got a response; nil if it had none
	outage  atomic.Pointer[Error] // why the cluster was lost; nil while it is not

	// Owned by run.
	failingSince time.Time
	redialAt     time.Time
	redialCount  int
}

// Trouble returns nil while the cluster serves the client, and the reason once it has not for two seconds: no member can
// be reached, or none has a leader. It is a cheap, local call.
func (c *Client) Trouble() error {
	m := c.core.monitor
	if e := m.failure.Load(); e != nil && m.outage.Load() != nil {
		return e
	}
	return nil
}

// failed notes that a caller could not use an endpoint.
func (m *monitor) failed() {
	m.demand.Store(true)
	notify(m.wake)
}

// why returns the reason why no member can serve a request now; nil if none is known.
func (m *monitor) why() error {
	if pool := m.core.pool; pool.ready() == nil {
		return pool.failures()
	}
	if e := m.failure.Load(); e != nil {
		return errors.New(e.Error()) // its text only: its kind and deadline are not the caller's
	}
	return nil
}

// run checks until the client is closed.
func (m *monitor) run() {
	ctx := m.core.ctx
	for {
		connected := m.core.pool.changes()
		healthy, failure := m.checkAll(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case healthy == nil:
			m.failing(failure)
			if failure.Endpoint != "" {
				connected = nil // there is a connection already
			}
			waitFor(ctx, recheckInterval, connected)
		default:
			m.refusal.Store(failure)
			m.regained(healthy)
			next := checkInterval
			if failure != nil {
				next = refusedInterval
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

// checkAll returns the first endpoint whose member responds, with its error if that is permanent. Otherwise it returns
// why none does. It tries the endpoint in use first, and the fallbacks last.
func (m *monitor) checkAll(ctx context.Context) (*endpoint, *Error) {
	pool := m.core.pool
	var failure *Error
	for _, ep := range byPreference(pool.all(), pool.inUse()) {
		if !ep.ready() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := m.core.identity.check(limited, ep)
		cancel()
		if err == nil {
			return ep, nil
		}
		failure = judge(methodCheck, ep.name, true, err)
		if !IsTransient(failure) && !failure.again {
			return ep, failure
		}
		if failure.Code == codes.DeadlineExceeded {
			pool.leave(ep)
			m.redial(ep)
		}
	}
	if failure == nil {
		failure = &Error{Op: methodCheck.name, Kind: ErrUnavailable}
	}
	if why := pool.failures(); why != nil {
		failure.join(why)
	}
	return nil, failure
}

func byPreference(all []*endpoint, inUse *endpoint) []*endpoint {
	rank := func(ep *endpoint) int {
		switch {
		case ep.fallback:
			return 2
		case ep != inUse:
			return 1
		}
		return 0
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b *endpoint) int { return rank(a) - rank(b) })
}

// regained notes that the member at ep responds.
func (m *monitor) regained(ep *endpoint) {
	co := m.core
	m.failure.Store(nil)
	m.demand.Store(false)
	if m.outage.Swap(nil) != nil {
		co.log.Info("cluster regained", "endpoint", ep.name, "after", time.Since(m.failingSince).Round(time.Millisecond))
	}
	m.failingSince = time.Time{}
	switch {
	case ep.fallback:
		m.setFallbacks(co.identity.fallbacks()) // members go on being replaced
	case slices.ContainsFunc(co.pool.all(), func(ep *endpoint) bool { return ep.fallback }):
		co.pool.use(ep)
		m.setFallbacks(nil)
	}
}

// failing notes that no member responds.
func (m *monitor) failing(failure *Error) {
	co, now := m.core, time.Now()
	m.failure.Store(failure)
	if m.failingSince.IsZero() {
		m.failingSince, m.redialAt, m.redialCount = now, now.Add(redials.Delay(0)), 0
	}
	if now.Sub(m.failingSince) >= outageAfter && m.outage.CompareAndSwap(nil, failure) {
		co.log.Warn("cluster lost", "reason", failure)
		for _, h := range co.watches {
			h.WakeForOutage()
		}
	}
	// Without demand nothing is changed: the client may be meant for serializable reads at one member.
	if now.Before(m.redialAt) || !m.demand.Swap(false) && co.pool.waiting.Load() == 0 {
		return
	}
	m.redialCount++
	m.redialAt = now.Add(redials.Delay(m.redialCount))
	m.setFallbacks(co.identity.fallbacks())
	if failure.again { // another member could help, which it cannot with an expired token
		for _, ep := range co.pool.all() {
			if ep.ready() {
				m.redial(ep)
			}
		}
	}
}

// redial replaces the connection of ep, since its address may be a balancer with a better member behind it. Requests in
// flight get a moment to finish, and a snapshot is left alone.
func (m *monitor) redial(ep *endpoint) {
	if ep.snapshots.Load() > 0 {
		return
	}
	m.core.log.Debug("reconnecting", "endpoint", ep.name)
	old := ep.reconnect()
	closeLater := func() {
		m.core.sleep(ep.ctx, recheckInterval)
		_ = old.Close()
	}
	if !m.core.start(closeLater) {
		_ = old.Close()
	}
}

func (m *monitor) setFallbacks(urls []string) {
	if err := m.core.pool.setFallbacks(urls); err != nil {
		m.core.log.Warn("cannot use the members' advertised URLs", "error", err)
	}
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // a signal is pending
	}
}
