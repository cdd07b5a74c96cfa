package discovery

import (
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
)

const (
	defaultEjectErrors = 2
	defaultEjectWindow = 30 * time.Second
	defaultEjectTime   = 30 * time.Second
	defaultEjectMax    = 5 * time.Minute
	defaultEjectShare  = 50
	// ejectDoublings bounds how often the time is doubled.
	ejectDoublings = 16
	// probeEvery is the number of requests of which one may go to a failing instance.
	probeEvery = 10
)

// Ejection configures when a Provider stops using a registered instance that fails. A zero value selects the field's
// default.
//
// An instance with Errors consecutive failures within Window is ejected for Time. It is then on probation: the next
// failure ejects it for twice as long, up to Max, and a success clears it. Requests sent before the ejection do not
// count.
type Ejection struct {
	Errors int           // default 2
	Window time.Duration // default 30 s
	Time   time.Duration // default 30 s
	Max    time.Duration // default 5 min
	// Share is the percentage of instances that can be ejected at once. If more fail, the fault may be elsewhere, so
	// the others stay in use, and one success clears them. As long as some instance does not fail, they get only one
	// request in ten, whatever the strategy prefers. Default 50.
	Share int
	// Off disables ejection.
	Off bool
}

func (e Ejection) withDefaults() Ejection {
	if e.Errors <= 0 {
		e.Errors = defaultEjectErrors
	}
	if e.Window <= 0 {
		e.Window = defaultEjectWindow
	}
	if e.Time <= 0 {
		e.Time = defaultEjectTime
	}
	if e.Max <= 0 {
		e.Max = max(defaultEjectMax, e.Time)
	}
	if e.Share <= 0 {
		e.Share = defaultEjectShare
	}
	return e
}

// conduct is how an instance has behaved. It is protected by its Provider's mutex.
type conduct struct {
	failures     []time.Time // without a success since, the oldest first; at most Ejection.Errors
	until        time.Time   // of the ejection
	failingUntil time.Time   // it has deserved an ejection that Ejection.Share did not allow
	ejections    int         // one after the other; not zero after the end of one means probation
}

// ejected says whether the instance is not to be used.
func (c *conduct) ejected(now time.Time) bool { return now.Before(c.until) }

// failing reports whether the instance is to be used only for probes, or if all others fail too.
func (c *conduct) failing(now time.Time) bool { return now.Before(c.failingUntil) }

// success clears an instance.
func (c *conduct) success(now time.Time) {
	if !c.ejected(now) {
		*c = conduct{}
	}
}

// failure notes one, and says whether the instance deserves to be ejected.
func (c *conduct) failure(now time.Time, e Ejection) bool {
	if e.Off || c.ejected(now) {
		return false
	}
	for len(c.failures) > 0 && (now.Sub(c.failures[0]) >= e.Window || len(c.failures) >= e.Errors) {
		c.failures = c.failures[1:]
	}
	c.failures = append(c.failures, now)
	return c.ejections > 0 || c.failing(now) || len(c.failures) >= e.Errors
}

// eject begins an ejection, and returns its end.
func (c *conduct) eject(now time.Time, e Ejection) time.Time {
	c.failures, c.failingUntil = nil, time.Time{}
	lasts := forever.Cap(e.Time)
	for range min(c.ejections, ejectDoublings) {
		lasts = forever.Cap(2 * lasts)
	}
	c.until = now.Add(min(e.Max, lasts))
	c.ejections++
	return c.until
}

// markFailing takes the place of an ejection that is not allowed, and returns when the mark expires.
func (c *conduct) markFailing(now time.Time, e Ejection) time.Time {
	c.failingUntil = now.Add(min(e.Max, e.Time))
	return c.failingUntil
}
