package rate

import (
	"context"
	"slices"
	"time"
)

// take sends a swap for the permits that the calls have planned to take from the current record.
func (b *bucket) take(ctx context.Context, clock *clock, permits float64, current record, now time.Time) error {
	s := swap{change: b.divide(current, now)}
	if b.needsClaim() {
		s.claim = b.nextClaim(permits, current, now)
	}
	result, g, err := b.stored.swap(ctx, s)
	if err != nil {
		return err
	}
	switch result {
	case won:
		own := s.change.own
		due := now.Add(b.settings.timeFor(-own.Tokens))
		b.hold(reservation{permits: own.Permits, due: due, isLast: len(s.change.grants) == 0})
	case granted:
		b.hold(b.reservationOf(g, clock))
	case lost:
		b.losingFor += b.stored.losses.roundTrip()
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

func (b *bucket) needsClaim() bool { return !b.stored.bucketOnly && b.stored.losses.needClaim() }

// nextClaim returns the claim for permits of the current record, or nil if the swap is to store none. The claim is for the
// calls of Wait if they take any of the permits.
func (b *bucket) nextClaim(permits float64, current record, now time.Time) *claim {
	waits := waitsOf(b.calls)
	least, _ := b.settings.plan(waits, current.Tokens, now, b.lastGrant)
	if least == 0 {
		return b.claimForAllow(permits, current, now)
	}
	timeLeft := longestTimeLeft(waits, now)
	lifetime := b.stored.losses.claimLifetime(timeLeft)
	if lifetime == 0 {
		return nil
	}
	c := b.newClaim(least, max(permits, least), current, now, lifetime)
	c.DueBy = c.At + min(b.settings.timeFor(least-current.Tokens)+reserveAhead, timeLeft).Microseconds()
	return c
}

// claimForAllow returns a claim for the oldest Allow, and lets that call wait until its first claim ends. It returns nil if a
// stored claim still lasts, or if the client has lost too little to wait until the bucket has regained the permits.
func (b *bucket) claimForAllow(permits float64, current record, now time.Time) *claim {
	oldest := b.calls[slices.IndexFunc(b.calls, (*call).isAllow)]
	if now.Before(b.stored.own.until) {
		oldest.awaitGrantUntil(b.stored.own.until)
		return nil
	}
	least := min(oldest.permits, permits)
	lifetime := b.stored.losses.claimLifetime(oldest.timeLeft(now))
	refill := b.settings.timeFor(least - max(0, b.stored.record.Tokens))
	if lifetime == 0 || b.stored.losses.earned() <= refill {
		return nil
	}
	c := b.newClaim(least, permits, current, now, lifetime)
	c.Allow = true
	c.Served = b.servedAt(c.At, now)
	oldest.awaitGrantUntil(c.until)
	return c
}

func (b *bucket) newClaim(least, permits float64, current record, now time.Time, lifetime time.Duration) *claim {
	return &claim{
		Permits: permits,
		Least:   least,
		At:      current.At,
		Expires: current.At + lifetime.Microseconds(),
		TTL:     b.settings.withTTL(current).TTL,
		id:      b.stored.own.ensureID(),
		until:   now.Add(lifetime),
	}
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
	roundTrip := b.stored.losses.last
	outOfTime := slices.ContainsFunc(b.calls, func(c *call) bool { return c.mustStopRacing(now, roundTrip) })
	waitNeedsClaim := b.hasWaits() && b.needsClaim()
	if outOfTime || waitNeedsClaim {
		b.refuse(tokensThen, 0, now)
	}
	if !b.hasWaits() { // waiters precede Allow at any distance, so a claim would not help
		b.losingFor = 0
		b.stored.losses.reset()
	}
}
