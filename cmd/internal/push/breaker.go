package push

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// hangUpsMax is how many requests in a row may end without a response before the breaker opens.
	hangUpsMax = 3
	// probeTime is how long a probe keeps the next one waiting, so that a long job does not hold up all others.
	probeTime = 5 * time.Second
	// outageMax is how long hang-ups are taken for an outage. Events that always cause one must fail in the end.
	outageMax = 5 * time.Minute
	// deferralMax is how long after a pause an event that keeps getting Retry-After lets the others go first, at most.
	deferralMax = 30 * time.Second
)

// hangUpPauses are the pauses after hang-ups.
var hangUpPauses = backoff.Policy{Min: time.Second, Max: 30 * time.Second}

// ErrNotSent means that a request was not made, because the breaker was not closed.
var ErrNotSent = errors.New("requests to the handler are paused")

// ErrOutage means that a probe has met a hang-up for which its event is not taken to be at fault.
var ErrOutage = errors.New("the handler keeps hanging up")

// Pause is why a Breaker is open, and until when.
type Pause struct {
	Cause error
	Until time.Time
}

// Error returns the text of the cause.
func (p *Pause) Error() string { return p.Cause.Error() }

// DeferredError means that a request was not made, because its event has caused pauses and others should go first.
// It matches [ErrNotSent].
type DeferredError struct {
	Until time.Time
}

func (*DeferredError) Error() string { return ErrNotSent.Error() }
func (*DeferredError) Unwrap() error { return ErrNotSent }

// hangUps is the requests that have ended without a response since the last one that had one.
type hangUps struct {
	count    int
	began    time.Time
	events   map[string]bool // their ids
	deferred time.Time       // until when these events are not sent as probes
}

// add records a hang-up, and returns the pause that it calls for. Only new events make that longer: one that hangs up
// again may be at fault itself, so it waits while the others go on.
func (h *hangUps) add(id string) (pause time.Duration) {
	if h.count == 0 {
		h.began = time.Now()
		h.events = make(map[string]bool)
	}
	h.count++
	pause = hangUpPauses.Delay(0)
	if !h.events[id] {
		h.events[id] = true
		pause = hangUpPauses.Delay(len(h.events) - hangUpsMax)
	}
	h.deferred = time.Now().Add(pause + hangUpPauses.Delay(h.count-hangUpsMax))
	return pause
}

// isOutage reports whether the handler is at fault, as opposed to an event.
func (h *hangUps) isOutage() bool { return len(h.events) > 1 && time.Since(h.began) < outageMax }

// refusals is the events whose last response had Retry-After.
type refusals struct {
	counts   map[string]int // by id
	deferred time.Time      // until when those with more than one are not sent
}

// add records a response with Retry-After. An event that keeps getting it would otherwise begin each pause as soon as
// the last one has ended, so the others get half as much time. That time is never extended: a handler that limits its rate
// refuses other events again and again, and the deferred ones would wait for the whole backlog.
func (r *refusals) add(id string, pause time.Duration) {
	if r.counts == nil || len(r.counts) == suspectsMax { // other workers have taken most of them
		r.counts = make(map[string]int)
	}
	r.counts[id]++
	if now := time.Now(); r.counts[id] > 1 && !now.Before(r.deferred) {
		r.deferred = now.Add(pause + min(pause/2, deferralMax))
	}
}

// Breaker pauses all requests to a handler that has asked for it, or that hangs up again and again. The zero value is
// closed. It is safe for concurrent use.
//
//	closed ── Retry-After, or hangUpsMax hang-ups ──► open ── the pause ends ──► probing: one request at a time
//	  ▲                                                ▲                            │
//	  │                                                └── Retry-After, a hang-up ──┤
//	  └──────────────────────────────── any other response ─────────────────────────┘
//
// A request that began before the breaker opened can only extend the pause, with Retry-After.
type Breaker struct {
	mu        sync.Mutex // protects what follows
	pause     *Pause     // nil while closed; immutable
	nextProbe time.Time  // when the probes in flight allow another
	hangUps   hangUps
	refusals  refusals
	inFlight  int           // requests
	changed   chan struct{} // closed when a request ends; nil if none waits
}

// Do calls send for an event when the breaker allows it, and returns its error. waited tells send that this was not at
// once. Errors include [ErrNotSent] if ctx ends first, [*DeferredError] and [ErrOutage].
func (b *Breaker) Do(ctx context.Context, id string, send func(waited bool) error) error {
	for waited := false; ctx.Err() == nil; waited = true {
		if err := b.deferral(id); err != nil {
			return err
		}
		probes, wait, changed := b.admit()
		if wait <= 0 {
			return b.record(id, probes, send(waited))
		}
		select {
		case <-time.After(wait):
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ErrNotSent
}

// Idle returns the pause, if the breaker is open and no request is in flight. Otherwise it returns nil.
func (b *Breaker) Idle() *Pause {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pause == nil || b.inFlight > 0 || !time.Now().Before(b.pause.Until) {
		return nil
	}
	return b.pause
}

// deferral returns a [*DeferredError] if the pause is over and an event must let others go first. It does not during the
// pause, in which other workers should get the event.
func (b *Breaker) deferral(id string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch {
	case b.pause != nil && now.Before(b.pause.Until):
	case b.pause != nil && b.hangUps.events[id] && now.Before(b.hangUps.deferred):
		return &DeferredError{Until: b.hangUps.deferred}
	case b.refusals.counts[id] > 1 && now.Before(b.refusals.deferred):
		return &DeferredError{Until: b.refusals.deferred}
	}
	return nil
}

// admit starts a request, and returns the pause whose end it probes, if any. Or it returns how long the request must
// wait unless changed is closed.
func (b *Breaker) admit() (probes *Pause, wait time.Duration, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pause != nil {
		wait = max(time.Until(b.pause.Until), time.Until(b.nextProbe))
	}
	if wait > 0 {
		if b.changed == nil {
			b.changed = make(chan struct{})
		}
		return nil, wait, b.changed
	}
	if b.pause != nil {
		b.nextProbe = time.Now().Add(probeTime)
	}
	b.inFlight++
	return b.pause, 0, nil
}

// record ends a request, and returns the result of Do. A timeout or a refused connection changes no state.
func (b *Breaker) record(id string, probed *Pause, err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight--
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
	current := probed == b.pause
	if current {
		b.nextProbe = time.Time{}
	}
	status, responded := errors.AsType[*StatusError](err)
	refused := responded && status.RetryAfter > 0
	if !refused {
		delete(b.refusals.counts, id)
	}
	switch {
	case refused:
		b.refusals.add(id, status.RetryAfter)
		b.open(err, status.RetryAfter)
	case !current:
	case responded || err == nil:
		b.pause = nil
		b.hangUps = hangUps{}
	case errors.Is(err, errHungUp):
		pause := b.hangUps.add(id)
		outage := fmt.Errorf("%w: %w", ErrOutage, err)
		if probed != nil || b.hangUps.count >= hangUpsMax {
			b.open(outage, pause)
		}
		if probed != nil && b.hangUps.isOutage() {
			return outage
		}
	}
	return err
}

// open begins a pause, unless the current one lasts longer. The caller holds mu.
func (b *Breaker) open(cause error, d time.Duration) {
	if until := time.Now().Add(d); b.pause == nil || until.After(b.pause.Until) {
		b.pause = &Pause{Cause: cause, Until: until}
		b.nextProbe = time.Time{}
	}
}
