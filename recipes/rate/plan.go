package rate

import (
	"math"
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
)

const (
	// A call reserves permits that are due within reserveAhead, plus 1/waitShare of the time for which it has waited.
	reserveAhead = time.Second
	waitShare    = 10
	// reservePeriod is the time whose permits one reservation may have, if it is for several calls.
	reservePeriod = 10 * time.Millisecond
	// The pause of a bucket that cannot reserve yet is from pauseMin to pauseMax. The key may change meanwhile.
	pauseMin = 100 * time.Millisecond
	pauseMax = time.Minute
)

// settings are a caller's rate and burst. Their methods have no clock and no side effects.
type settings struct{ limit, burst float64 }

// timeFor returns how long a bucket takes to gain so many tokens.
func (s settings) timeFor(tokens float64) time.Duration {
	seconds := min(max(0, tokens/s.limit), forever.Duration.Seconds())
	return time.Duration(seconds * float64(time.Second))
}

// tokensAt returns the tokens that a record has at a later time of the clock.
func (s settings) tokensAt(r record, at int64) float64 {
	seconds := float64(at-r.At) / 1e6
	return min(s.burst, r.Tokens+seconds*s.limit)
}

// hasWaiter reports whether a record's writer has taken permits that were not due yet.
func (s settings) hasWaiter(r record) bool { return s.timeFor(-r.Tokens) > 0 }

// ttl returns a time within which a bucket with so many tokens becomes full. It has few values, so that keys share leases.
func (s settings) ttl(tokens float64) time.Duration {
	ttl := s.timeFor(s.burst) + 2*reserveAhead
	for ttl < s.timeFor(s.burst-tokens) {
		ttl *= 2
	}
	return ttl
}

// withTTL returns a record with the TTL that it needs.
func (s settings) withTTL(r record) record {
	seconds := math.Ceil(forever.Cap(s.ttl(r.Tokens)).Seconds())
	r.TTL = max(r.TTL, uint32(seconds))
	return r
}

// plan returns how many permits to take now for the first of the calls, or else when to plan again. Permits beyond tokens
// are a reservation. lastGrant is when the client last had its turn.
func (s settings) plan(calls []*call, tokens float64, now, lastGrant time.Time) (permits float64, pause time.Duration) {
	reservationMax := min(s.burst, s.limit*reservePeriod.Seconds())
	pause = pauseMax
	for _, c := range calls {
		delay := s.timeFor(permits + c.permits - tokens)
		switch {
		case delay == 0:
			permits += c.permits
		case !c.canWaitUntil(now.Add(delay)):
			// The call takes nothing, and does not delay the others.
		case !c.waits:
			pause = min(pause, delay) // it awaits the grant for a claim, and reserves nothing
		case permits == 0:
			// The time behind the client's own callers does not count, or a client with many would always come first.
			waited := min(now.Sub(c.began), now.Sub(lastGrant))
			if early := s.untilReservation(c.permits, delay, waited); early > 0 {
				return 0, min(max(early, pauseMin), pause)
			}
			permits = c.permits
		case permits > tokens && permits+c.permits <= reservationMax:
			permits += c.permits
		default:
			return permits, 0
		}
	}
	return permits, pause
}

// untilReservation returns the least time until a call may reserve permits that are due after delay. A call for several
// may reserve earlier by up to their own time, so that small calls cannot starve it.
func (s settings) untilReservation(permits float64, delay, waited time.Duration) time.Duration {
	own := s.timeFor(permits - 1)
	excess := delay - (reserveAhead + waited/waitShare + min(waited, own))
	speed := 1 + 1.0/waitShare // at which the excess shrinks
	if waited < own {
		speed++
	}
	return time.Duration(float64(excess) / speed)
}
