package rate

import "time"

const (
	// starvedAfter is how long waiters may leave Allow no permit before that is logged.
	starvedAfter = time.Minute
	// returnMax is how long after their permits were due refused callers are expected to call again.
	returnMax = 2 * staggerMax
)

// starvation measures for how long reservations have kept a bucket's calls of Allow from getting permits. Its methods have
// no clock.
type starvation struct {
	since   time.Time // when the permits of the first refusal were due
	lastDue time.Time // when those of the last one are due
	lasted  time.Duration
}

// refused records that a reservation has postponed the permits of a call until due.
func (s *starvation) refused(now, due time.Time) {
	if now.Sub(s.lastDue) > returnMax {
		s.since = due
	}
	s.lastDue = due
	s.lasted = now.Sub(s.since)
}

// takeReport returns how long the starvation has lasted, if a refusal since the last call has made that too long, or else 0.
func (s *starvation) takeReport() time.Duration {
	lasted := s.lasted
	s.lasted = 0
	if lasted < starvedAfter {
		return 0
	}
	return lasted
}
