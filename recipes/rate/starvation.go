package rate

import "time"

const (
	// Waiters may leave Allow no permit for starvedAfter before that is logged. It takes refusalsMin refusals, because a
	// program may call Allow before and after a Wait.
	starvedAfter = time.Minute
	refusalsMin  = 3
	// returnMax is how long after their permits were due refused callers are expected to call again.
	returnMax = 2 * staggerMax
)

// starvation is a series of calls of Allow that were refused because of waiters. Its methods have no clock.
type starvation struct {
	since         time.Time // when the permits of the first call were due
	expectedUntil time.Time // a later refusal starts a new series
	refusals      int
	unreported    time.Duration // the length of the series at its last refusal, if that is to be logged
}

// refused records that a waiter has postponed the permits of a call until due.
func (s *starvation) refused(now, due time.Time) {
	if now.After(s.expectedUntil) {
		*s = starvation{since: due}
	}
	s.expectedUntil = due.Add(returnMax)
	s.refusals++
	if lasted := now.Sub(s.since); lasted >= starvedAfter && s.refusals >= refusalsMin {
		s.unreported = lasted
	}
}

// takeReport returns the length of the series if a refusal since the last call is to be logged, or else 0.
func (s *starvation) takeReport() time.Duration {
	lasted := s.unreported
	s.unreported = 0
	return lasted
}
