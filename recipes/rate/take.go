package rate

import (
	"context"
	"slices"
	"time"
)

// lossMax is the most that one lost swap counts for. More is due to a pause or an outage.
const lossMax = time.Second

// take sends a swap for the permits that the calls have planned to take from the current record.
func (b *bucket) take(ctx context.Context, clock *clock, permits float64, current record, now time.Time) error {
	s := swap{change: b.divide(current, now)}
	if b.stored.needsClaim() {
		s.claim = b.beginClaim(permits, current, now)
	} else {
		allowsTakeAll := !b.hasWaits() && s.change.left.Tokens < permits
		mayTakeClaimed := allowsTakeAll && now.Sub(b.stored.seen) > claimsFreshFor
		s.stopsForClaims = b.stored.canStopForClaims() && (mayTakeClaimed || b.stored.suspectsCrowd(current.At))
	}
	s.readsClaims = s.stopsForClaims || b.stored.expectsClaims(current.At)
	result, g, err := b.stored.swap(ctx, s)
	if err != nil {
		return err
	}
	b.stored.losses.noteClaim(s.claim, result)
	switch result {
	case won:
		own := s.change.own
		due := now.Add(b.settings.timeFor(-own.Tokens))
		b.hold(reservation{permits: own.Permits, due: due, isLast: len(s.change.grants) == 0})
	case granted:
		b.hold(b.reservationOf(g, clock))
	case lost:
		b.losingFor += min(time.Since(now), lossMax)
		b.yieldToWaiter(current.At, now)
	case repeat:
	}
	return nil
}

// divide divides the tokens of the current record between the client's calls and other clients' claims.
func (b *bucket) divide(current record, now time.Time) change {
	ch := change{left: current}
	served := b.servedAt(current.At, now)
	hasWaits := b.hasWaits()
	var later []claim
	for _, c := range b.stored.claims {
		if !hasWaits && c.precedes(served) {
			ch.fulfill(c, b.settings)
		} else {
			later = append(later, c)
		}
	}
	permits, _ := b.settings.plan(b.calls, ch.left.Tokens, now, b.lastGrant)
	ch.own = ch.take(permits)
	for _, c := range later {
		ch.fulfill(c, b.settings)
	}
	ch.left = b.settings.withTTL(ch.left)
	return ch
}

// servedAt returns the clock's time of the last grant, or 0. The clock shows at at the local time now.
func (b *bucket) servedAt(at int64, now time.Time) int64 {
	if b.lastGrant.IsZero() {
		return 0
	}
	return at - now.Sub(b.lastGrant).Microseconds()
}

func (b *bucket) hold(r reservation) {
	b.taken = r
	b.losingFor = 0
}

func (b *bucket) reservationOf(g grant, clock *clock) reservation {
	at, now := clock.read(g.At)
	age := time.Duration(at-g.At) * time.Microsecond
	return reservation{permits: g.Permits, due: now.Add(b.settings.timeFor(-g.Tokens) - age)}
}

// beginClaim returns the claim for permits of the current record. That is nil if no grant could arrive in time, or if the
// stored claim suffices. If no Wait would take any of the permits, it lets the oldest Allow wait for the grant.
func (b *bucket) beginClaim(permits float64, current record, now time.Time) *claim {
	roundTrip := b.stored.losses.roundTrip()
	usefulFor := grantWithin(roundTrip, longestTimeLeft(b.calls, now))
	if usefulFor <= 0 {
		return nil
	}
	c := &claim{id: b.stored.losses.ensureClaimID(), At: current.At, TTL: b.settings.withTTL(current).TTL}
	lifetime := b.stored.losses.claimLifetime()

	waits := waitsOf(b.calls)
	c.Least, _ = b.settings.plan(waits, current.Tokens, now, b.lastGrant)
	if c.Least > 0 {
		delay := min(b.settings.timeFor(c.Least-current.Tokens)+reserveAhead, longestTimeLeft(waits, now))
		c.DueBy = c.At + delay.Microseconds()
	} else {
		oldest := b.calls[slices.IndexFunc(b.calls, (*call).isAllow)]
		wait := b.patience.of(oldest, b.stored.losses, b.losingFor, now)
		oldest.patientUntil = now.Add(wait)
		lifetime = max(lifetime, wait)
		if b.mayRefuse(oldest, permits) { // a claim that outlasts the call would waste its permits
			lifetime = wait
		}
		if lifetime <= 0 || b.stored.losses.hasClaimFor(c.At, lifetime) {
			return nil
		}
		c.Least = min(oldest.permits, permits)
		c.Allow = true
		c.Served = b.servedAt(c.At, now)
	}
	c.Permits = max(permits, c.Least)
	c.Expires = c.At + min(lifetime, usefulFor).Microseconds()
	return c
}

// mayRefuse reports whether an Allow is likely to be refused when its patience ends: the last writer has left too few
// tokens, and the bucket does not regain them while a response travels.
func (b *bucket) mayRefuse(c *call, permits float64) bool {
	return b.stored.record.Tokens < permits && b.settings.timeFor(c.permits) > b.stored.losses.roundTrip()/2
}

// yieldToWaiter refuses the calls of Allow if a swap was lost to a waiter. The swap began at the clock's time at and the local
// time began. The calls may race for tokens that the bucket has gained since, because the waiters need not take all of them.
// If the waiters do, the race ends with a refusal when a call has no time for another swap. The race also ends when a
// Wait of the same client needs a claim, because the calls would get the permits that the Wait has claimed.
func (b *bucket) yieldToWaiter(at int64, began time.Time) {
	found := b.stored.record
	if !b.settings.hasWaiter(found) {
		return
	}
	now := time.Now()
	tokensThen := b.settings.tokensAt(found, max(found.At, at))
	tokensNow := b.settings.tokensAt(found, max(found.At, at+now.Sub(began).Microseconds()))
	b.refuse(tokensNow, 0, now) // first, because this gives the exact RetryAfter
	roundTrip := b.stored.losses.roundTrip()
	outOfTime := slices.ContainsFunc(b.calls, func(c *call) bool { return c.mustStopRacing(now, roundTrip) })
	waitNeedsClaim := b.hasWaits() && b.stored.needsClaim()
	if outOfTime || waitNeedsClaim {
		b.refuse(tokensThen, 0, now)
	}
	if !b.hasWaits() {
		b.losingFor = 0
		b.stored.losses.forgive()
	}
}
