package agent

import (
	"context"
	"time"
)

const (
	// lateAfter is the time without a ping after which a stream gets no work.
	lateAfter = 3 * time.Second
	// unstartedMax is the time without a ping after which a delivery that has not started goes back. Its promise and the
	// longest default stop time have passed by then.
	unstartedMax = 15 * time.Second
	// aliveInterval separates the notices to a silent caller. It is far below the idle timeouts of proxies.
	aliveInterval = 10 * time.Second
)

// pings follows the pings of a stream, and what they were promised. stream.mu protects it.
type pings struct {
	last     time.Time // when the latest has arrived
	promised time.Time // the latest time that any notice has promised

	// period ends when the caller is late. The next ping then begins a new one.
	period    context.Context
	endPeriod context.CancelCauseFunc
	resumed   chan struct{} // closed when the next period begins

	lastAlive time.Time
	logged    bool // that the caller is silent in this period
}

// begin begins a period on the stream of ctx.
func (p *pings) begin(ctx context.Context) {
	if p.resumed != nil {
		close(p.resumed)
	}
	p.last = time.Now()
	p.period, p.endPeriod = context.WithCancelCause(ctx)
	p.resumed = make(chan struct{})
	p.logged = false
}

// millisecondsUntil returns a hold's end as the field "ends" has it.
func (p *pings) millisecondsUntil(end time.Time) int64 {
	if end.IsZero() {
		return 0
	}
	return max(1, end.Sub(p.last).Milliseconds())
}

func (s *stream) pong() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pings.period.Err() != nil {
		s.pings.begin(s.ctx)
	}
	s.pings.last = time.Now()
	s.promiseLocked(eventPong)
}

// promiseLocked promises all holds that were not reported lost, from the latest ping on (invariant 2).
func (s *stream) promiseLocked(event string) {
	var valid time.Duration
	if s.session != nil {
		elapsed := time.Since(s.pings.last) // first, so that a pause can only shorten the promise
		if remaining := s.session.Remaining(); remaining > 0 {
			valid = min(promiseMax, elapsed+remaining)
		}
	}
	if until := s.pings.last.Add(valid); until.After(s.pings.promised) {
		s.pings.promised = until
	}
	s.out.put(notice{Event: event, Valid: valid.Milliseconds()}, nil)
}

// isLate reports whether the caller's pings have ceased.
func (s *stream) isLate() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pings.period.Err() != nil
}

// awaitPeriod returns a context that lasts while the caller's pings arrive. It returns nil if ctx ends first.
func (s *stream) awaitPeriod(ctx context.Context) context.Context {
	for ctx.Err() == nil {
		s.mu.Lock()
		current := s.pings
		s.mu.Unlock()
		if current.period.Err() == nil {
			return current.period
		}
		select {
		case <-current.resumed:
		case <-ctx.Done():
		}
	}
	return nil
}

// reviewPings takes from a silent caller what invariant 6 says, and returns the time until its next call.
func (s *stream) reviewPings() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	silence := time.Since(s.pings.last)
	if silence < lateAfter {
		return lateAfter - silence
	}
	s.pings.endPeriod(errUnread)
	for _, g := range s.grants {
		if silence >= g.silenceMax() {
			s.loseLocked(g, errUnread)
		}
		if silence >= unreadMax && g.isDelivery() && g.loss == nil && !s.pings.logged {
			s.pings.logged = true
			s.agent.log.With("name", g.name, "keeps_work", true).
				Warn("a worker is blocked or suspended", "caller", s.caller.String(), "id", g.hold.first.ID, "unread_for", unreadMax)
		}
	}
	if time.Since(s.pings.lastAlive) >= aliveInterval {
		s.pings.lastAlive = time.Now()
		s.out.put(notice{Event: eventAlive}, nil)
	}
	return lineInterval
}
