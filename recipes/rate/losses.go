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
	// claimRoundTrips is how long a claim lasts. That suffices for an equally distant client to read and answer it.
	claimRoundTrips = 4
	// An Allow waits for the answer to its claim for patienceFactor times as long as its client has lost, but only until
	// the call is patienceMax older than a claim lasts.
	patienceFactor = 4
	patienceMax    = time.Second
	// refusalRoundTrips is how long before its deadline an Allow stops waiting, so that it is refused and does not time out.
	// It may need a lease and two swaps.
	refusalRoundTrips = 3
	// impatientFor is how long an Allow waits no longer than a claim lasts, after such a wait was useless.
	impatientFor = time.Minute
)

// losses is a client's lost swaps of a key since it has won one. A grant does not end them, so a later call can store a
// claim with its first swap. A nil *losses has none. Its methods have no clock.
type losses struct {
	count          int
	spent          time.Duration
	last, previous time.Duration // the times of two swaps
	claimID        string        // set once a claim may be stored
	impatientUntil time.Time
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

// canceled records that the oldest call was canceled. The next calls are likely to be as short, and their claims would waste
// permits. If that time is too short for any claim, the client must lose for longer than that before it stores another.
func (l *losses) canceled(began, now time.Time) {
	if l == nil {
		return
	}
	l.impatientUntil = now.Add(impatientFor)
	if age := now.Sub(began); age < l.claimLifetime() {
		l.forgive()
		l.spent = -age
	}
}

// refusedSeveral records the refusal of an Allow for several permits. If it has waited, smaller calls keep the bucket
// from saving so many, and the next such call would wait in vain too.
func (l *losses) refusedSeveral(began, now time.Time) {
	if l != nil && now.Sub(began) > l.claimLifetime() && !now.Before(l.impatientUntil) {
		l.impatientUntil = now.Add(impatientFor)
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

// patience returns how long an Allow waits for an answer, if its client has lost for losingFor.
func (l *losses) patience(losingFor time.Duration, began, now time.Time) time.Duration {
	earned := patienceFactor * (losingFor + l.roundTrip())
	ageMax := l.claimLifetime()
	if !now.Before(l.impatientUntil) {
		ageMax += patienceMax
	}
	return min(earned, ageMax-now.Sub(began))
}

// answerWithin returns how soon an answer is of use to calls with timeLeft. A grant needs up to one round trip to be read,
// and half of one to arrive.
func answerWithin(roundTrip, timeLeft time.Duration) time.Duration { return timeLeft - roundTrip*3/2 }
