package rate

import "time"

const (
	// lossesMin is how many swaps in a row a client loses before it stores a claim. One loss shows only that its copy of the
	// key was old.
	lossesMin = 2
	// losingMin is how long those swaps must have taken. A claim costs several writes, and a client close to the cluster
	// wins a race sooner than that.
	losingMin = 50 * time.Millisecond
	// claimRoundTrips is how long a claim lasts for each lost swap, including the one that stores it. That suffices for an
	// equally distant client to read and fulfill it.
	claimRoundTrips = 4
	// replyRoundTrips is how long before a call's deadline its claim ends. That leaves time for the swap that fetches
	// the grant, and for the lease that the swap may need.
	replyRoundTrips = 2
	// patienceMax is how long other clients may delay an Allow, apart from the round trips of a claim. An Allow occupies its
	// caller, such as a worker. A second lets claims serve every rate from one permit a second.
	patienceMax = time.Second
)

// losses is a client's lost swaps of a key. Its methods have no clock.
type losses struct {
	count          int           // in a row
	last, previous time.Duration // the times of two lost swaps
}

func (l *losses) add(elapsed time.Duration) {
	l.count++
	l.previous = l.last
	l.last = elapsed
}

// reset makes the client race again before it stores another claim.
func (l *losses) reset() { l.count = 0 }

// needClaim stays true after a grant, because the client has not won a swap.
func (l *losses) needClaim() bool {
	return l.count >= lossesMin && time.Duration(l.count)*l.roundTrip() >= losingMin
}

// roundTrip disregards one slow swap, which may include a pause of the process. It is 0 until two swaps are lost.
func (l *losses) roundTrip() time.Duration { return min(l.last, l.previous) }

// earned is how long a claim could last without limits. It grows with the losses, so that it comes to span the time between
// two permits, while a client that loses little waits little.
func (l *losses) earned() time.Duration {
	return time.Duration(l.count+1) * claimRoundTrips * l.roundTrip()
}

// claimLifetime returns how long a claim lasts for a call with timeLeft, or 0 if no grant could arrive in time.
func (l *losses) claimLifetime(timeLeft time.Duration) time.Duration {
	longest := patienceMax + claimRoundTrips*l.roundTrip()
	useful := max(0, timeLeft-replyRoundTrips*l.roundTrip())
	return min(l.earned(), longest, useful)
}
