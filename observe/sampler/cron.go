package sampler

import (
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// cronGrace is how old a missed tick must be, so that a deploy has time to fire it late.
	cronGrace = 5 * time.Minute
	// cronSpan is how long it is reported. An entry that was removed from its program stays in the store.
	cronSpan = 24 * time.Hour
)

// MissedCron is a cron entry that has not fired since it missed a tick, which is between five minutes and a day old. An
// entry whose schedule this process cannot read is one too, because nothing shows that it fires.
type MissedCron struct {
	Name string
	Tick time.Time // zero if the schedule cannot be read; see [queue.CronEntry.Err]
}

func missedCrons(entries []queue.CronEntry, now time.Time) (missed []MissedCron) {
	for _, e := range entries {
		tick := e.Due()
		late := now.Sub(tick)
		unreadable := tick.IsZero() && e.Err() != nil
		if unreadable || late >= cronGrace && late < cronSpan {
			missed = append(missed, MissedCron{e.Name, tick})
		}
	}
	return missed
}
