package sampler

import (
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// cronGrace is how old a missed tick must be, so that the next tick can make up for one that a deploy has missed.
	cronGrace = 5 * time.Minute
	// cronSpan is how long it is reported. An entry that was removed from its program stays in the store.
	cronSpan = 24 * time.Hour
)

// MissedCron is a cron entry that has not fired since it missed a tick, which is between five minutes and a day old.
type MissedCron struct {
	Name string
	Tick time.Time
}

func missedCrons(entries []queue.CronEntry, now time.Time) (missed []MissedCron) {
	for _, e := range entries {
		tick := e.Due()
		if late := now.Sub(tick); !tick.IsZero() && late >= cronGrace && late < cronSpan {
			missed = append(missed, MissedCron{e.Name, tick})
		}
	}
	return missed
}
