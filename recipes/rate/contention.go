package rate

import "time"

const (
	// A client requests the turn when it has lost lossesMin swaps in a row, which have taken losingMin. Its first loss
	// may be due to an old copy of the key. Between equal clients close to the cluster, turns would cost more than races.
	lossesMin = 2
	losingMin = 50 * time.Millisecond
	// distantFrom is the round trip from which a client that has needed the turn is likely to need it again.
	distantFrom = 20 * time.Millisecond
	// A turn takes a round trip for its lease, and delays the others. So for calls with fewer than ampleRoundTrips left, races
	// are better unless the client has lost hurriedLossesMin swaps since it has won one.
	ampleRoundTrips  = 10
	hurriedLossesMin = 6
	// A client that waits for another's turn tries again after 1/blockedShare of the time for which it has waited.
	blockedShare    = 4
	blockedPauseMin = 2 * time.Millisecond
	blockedPauseMax = 50 * time.Millisecond
)

// contention decides from a client's recent swaps of a key when it requests the turn, and how long it waits for another's.
// Its methods have no clock.
type contention struct {
	roundTrip time.Duration // of the last transaction
	sinceWin  int           // the failed swaps since the last that was won, also of earlier series
	series    series
}

// series is the attempts at one write.
type series struct {
	losses        int
	since         time.Time // when the first lost swap was sent
	blockedSince  time.Time // the first swap that a turn has stopped, or zero
	lastBlocked   time.Time // the last such swap
	expectedUntil time.Time // until when a swap is expected to be lost
}

// failed counts a swap that was lost or blocked.
func (c *contention) failed(result swapResult, now time.Time) {
	if c.series.losses == 0 {
		c.series.since = now.Add(-c.roundTrip)
	}
	c.series.losses++
	c.sinceWin++
	if result != blocked {
		return
	}
	if c.series.blockedSince.IsZero() {
		c.series.blockedSince = now
	}
	c.series.lastBlocked = now
}

// interrupt is for a series whose calls have ended. Its losses still count for the next call, but not its time behind turns.
func (c *contention) interrupt() {
	c.series.blockedSince = time.Time{}
	c.series.lastBlocked = time.Time{}
}

// expectLosses lets a distant client that has just needed the turn request it with its next swap, if that follows at once. This
// halves the time between the client's writes. The others then wait twice as often, so the bucket must save their permits: it
// is full after refill. expectLosses reports whether that applies.
func (c *contention) expectLosses(refill time.Duration, now time.Time) bool {
	if c.roundTrip < distantFrom || c.roundTrip > refill {
		return false
	}
	c.series.expectedUntil = now.Add(turnRoundTrips * c.roundTrip)
	return true
}

// wantsTurn reports whether the client needs the turn, and can use it within timeLeft.
func (c *contention) wantsTurn(timeLeft time.Duration, now time.Time) bool {
	switch {
	case c.roundTrip >= roundTripMax, timeLeft <= turnRoundTrips*c.roundTrip:
		return false
	case now.Before(c.series.expectedUntil):
		return true
	case c.series.losses < lossesMin, now.Sub(c.series.since) < losingMin:
		return false
	}
	return timeLeft >= ampleRoundTrips*c.roundTrip || c.sinceWin >= hurriedLossesMin
}

// mustOvertake reports whether other clients' turns have taken half the time of a call, which would otherwise time out.
// That ends after a while without a blocked swap, because a distant client loses each swap that overtakes.
func (c *contention) mustOvertake(timeLeft time.Duration, now time.Time) bool {
	return now.Sub(c.series.blockedSince) > timeLeft && now.Sub(c.series.lastBlocked) < timeLeft
}

// blockedPause returns how long to wait after another client's turn has stopped a swap. That turn is likely to end soon, but
// lasts for seconds if its client has died.
func (c *contention) blockedPause(now time.Time) time.Duration {
	return min(max(now.Sub(c.series.blockedSince)/blockedShare, blockedPauseMin), blockedPauseMax)
}
