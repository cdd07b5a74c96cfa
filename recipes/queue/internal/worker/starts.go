package worker

import (
	"encoding/json"
	"time"
)

// reportStarts stores the start times of the long attempts if there is a new one. Those that have ended stay until the
// next write, because readers look only for running jobs. It is called on the loop.
func (m *member) reportStarts(now time.Time) {
	if now.Sub(m.startsWritten) < longAttempt {
		return
	}
	var long []*job
	starts, changed := make(map[string]int64), false
	for _, j := range m.jobs {
		if !j.began.IsZero() && now.Sub(j.began) >= longAttempt && len(long) < startsMax {
			long, starts[j.item.Job] = append(long, j), j.began.UnixMilli()
			changed, j.reported = changed || !j.reported, true
		}
	}
	if !changed {
		return
	}
	m.startsWritten = now
	value, _ := json.Marshal(starts) // cannot fail
	m.presence.publishStarts(value, func() {
		m.mailbox.post(func() { long[0].reported = false }) // a later upkeep tries again
	})
}
