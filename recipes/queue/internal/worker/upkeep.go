package worker

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// sample is the newest revision that the client had seen at a time.
type sample struct {
	at       time.Time
	revision int64
}

// upkeep does the periodic work.
func (m *member) upkeep() {
	now := time.Now()
	m.samples = append(m.samples, sample{at: now, revision: int64(m.conf.Client.Seen())})
	for len(m.samples) > 1 && now.Sub(m.samples[1].at) > sweepAge {
		m.samples = m.samples[1:]
	}
	m.scheduler.Upkeep()
	m.conf.Store.Tally.Upkeep(now)
	m.reportStarts(now)
	m.reportUnfinished(now)
	m.memory.prune(now)
	m.followRoom()
	m.reportExpired()
	if now.Sub(m.swept) > sweepInterval && now.Sub(m.samples[0].at) > sweepAge {
		m.swept = now
		m.scheduler.Sweep(m.samples[0].revision)
	}
	m.upkeeps++
	if queue := m.conf.Store.Last(); len(queue.Old) > 0 && !m.draining && !m.forgetting && m.scheduler.Maintains(m.upkeeps) {
		m.forgetting = true
		m.life.tasks.Go(func() {
			// After an error a later upkeep tries again.
			if _, err := queue.ForgetShards(m.life.requests); err != nil && !errors.Is(err, client.ErrConflict) && m.life.requests.Err() == nil {
				m.conf.Store.Subject().Trouble("cannot remove old shards", err)
			}
			m.mailbox.post(func() { m.forgetting = false })
		})
	}
}
