package rate

import "time"

const (
	// An Allow waits for the grant for its claim for patienceFactor times as long as its client has lost, but only until
	// the call is patienceMax older than a claim lasts.
	patienceFactor = 4
	patienceMax    = time.Second
	// refusalRoundTrips is how long before its deadline an Allow stops waiting, so that it is refused and does not time out.
	// It may need a lease and two swaps.
	refusalRoundTrips = 3
	// suspendedFor is how long an Allow waits no longer than a claim lasts, after longer waits were useless.
	suspendedFor = time.Minute
)

// patience decides how long an Allow waits for the grant for its claim. Its methods have no clock.
type patience struct {
	suspendedUntil time.Time
	canceledAge    time.Duration // of the last canceled call, until a longer call gets permits
}

// of returns the wait of a call, if its client has lost for losingFor.
func (p *patience) of(c *call, l *losses, losingFor time.Duration, now time.Time) time.Duration {
	earned := patienceFactor * (losingFor + l.roundTrip())
	ageMax := l.claimLifetime()
	if !now.Before(p.suspendedUntil) {
		ageMax += patienceMax
	}
	return min(earned, ageMax-now.Sub(c.began), c.timeLeft(now)-refusalRoundTrips*l.roundTrip())
}

// canceled records that the oldest call was canceled, which may waste its claim's permits. After a second such call, the next
// ones are likely to be canceled too.
func (p *patience) canceled(c *call, now time.Time) {
	if p.canceledAge > 0 {
		p.suspendedUntil = now.Add(suspendedFor)
	}
	p.canceledAge = now.Sub(c.began)
}

func (p *patience) granted(c *call, now time.Time) {
	if now.Sub(c.began) > p.canceledAge {
		p.canceledAge = 0
	}
}

// refused records a refusal. If a call has waited for several permits, smaller calls keep the bucket from saving so many.
func (p *patience) refused(c *call, l *losses, now time.Time) {
	hasWaited := l != nil && now.Sub(c.began) > l.claimLifetime()
	if hasWaited && c.permits > 1 && !now.Before(p.suspendedUntil) {
		p.suspendedUntil = now.Add(suspendedFor)
	}
}
