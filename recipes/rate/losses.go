package rate

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// A client stores claims when it has lost lossesMin swaps in a row, which have taken losingMin. Its first loss may be due
	// to an old copy of the key. Equal clients close to the cluster soon win a race.
	lossesMin = 2
	losingMin = 50 * time.Millisecond
	// claimRoundTrips is how long a claim lasts. That suffices for an equally distant client to read and fulfill it.
	claimRoundTrips = 4
)

// losses is a client's lost swaps of a key since it has won one. A grant does not end them, so a later call can store a
// claim with its first swap. A nil *losses has none. Its methods have no clock.
type losses struct {
	count          int
	spent          time.Duration
	last, previous time.Duration // the times of two swaps
	claimID        string        // set once a claim may be stored
	claimExpires   int64         // of the stored claim; see clock
}

func (l *losses) add(elapsed time.Duration) {
	l.count++
	l.spent += elapsed
	l.previous = l.last
	l.last = elapsed
}

// forgive makes the client race again before it stores another claim.
func (l *losses) forgive() {
	if l != nil {
		l.count = 0
		l.spent = 0
	}
}

// canceledAfter records the age at which the oldest call was canceled. If that was too soon for a claim, the next calls are
// likely to be as short, and their claims would waste permits. So the client must lose for longer than that.
func (l *losses) canceledAfter(age time.Duration) {
	if age < l.claimLifetime() {
		l.forgive()
		l.spent = -age
	}
}

func (l *losses) claimLifetime() time.Duration { return claimRoundTrips * l.roundTrip() }

// roundTrip disregards one slow swap, which may include a pause of the process.
func (l *losses) roundTrip() time.Duration {
	if l.previous == 0 {
		return l.last
	}
	return min(l.last, l.previous)
}

func (l *losses) needClaim() bool { return l != nil && l.count >= lossesMin && l.spent >= losingMin }

// ensureClaimID returns the ID of the client's claims, which is the same until it wins a swap.
func (l *losses) ensureClaimID() string {
	if l.claimID == "" {
		l.claimID = fmt.Sprintf("%016x", rand.Uint64())
	}
	return l.claimID
}

// storedClaimID returns the ID under which a claim or a grant may be stored, or "".
func (l *losses) storedClaimID() string {
	if l == nil {
		return ""
	}
	return l.claimID
}

// noteClaim records the outcome of a swap that was sent with a claim, or with nil.
func (l *losses) noteClaim(c *claim, result outcome) {
	switch {
	case l == nil:
	case result == granted:
		l.claimExpires = 0
	case result == lost && c != nil:
		l.claimExpires = c.Expires
	}
}

// hasClaimFor reports whether the stored claim covers half of the lifetime that a new claim would have at the time at.
func (l *losses) hasClaimFor(at int64, lifetime time.Duration) bool {
	return l.claimExpires-at > lifetime.Microseconds()/2
}

// grantWithin returns how soon a grant is of use to calls with timeLeft. The grant needs up to one round trip to be read,
// and half of one to arrive.
func grantWithin(roundTrip, timeLeft time.Duration) time.Duration { return timeLeft - roundTrip*3/2 }
