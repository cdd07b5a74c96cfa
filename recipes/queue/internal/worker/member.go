package worker

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	yieldsMax = 64 // times that the loop lets handlers run before it writes

	upkeepInterval = time.Second
	// Every sweepInterval the shards' marks move to the revision that was current sweepAge ago.
	sweepInterval = 5 * time.Second
	sweepAge      = time.Minute
)

// member is a worker in the fleet, from the creation of its key to the end of its session or of the work. Its loop owns
// the fields that change.
type member struct {
	*Worker
	id        string
	session   *client.Session
	queue     *store.Queue // as it was when the member joined
	scheduler *scheduler.Scheduler
	memory    *memory
	unwritten atomic.Int64 // see space.Record.Unwritten
	late      lateDeliveries

	life     *lifetime
	mailbox  *mailbox
	presence *presence
	fleet    *fleetFeed
	feeds    *shardFeeds
	sender   *sender

	jobs    map[scheduler.Job]*job // that run, or whose end is being written
	running int                    // goroutines of jobs
	resumed <-chan struct{}        // see attempt.Gate.Paused

	expired       int64 // jobs that were not reported yet
	lastExpired   string
	startsWritten time.Time // see reportStarts

	stopping   bool // Run's context has ended
	draining   bool // that, or a guest has enough jobs
	forgetting bool // old shards are being removed
	measuring  bool // see followRoom
	upkeeps    int64
	swept      time.Time
	samples    []sample // oldest first
}

// end waits for the jobs that are left, and leaves the acquittals that it has not written to the next member.
func (m *member) end() {
	var urgent []string
	if m.running > 0 && errors.Is(m.session.Err(), client.ErrSessionExpired) {
		urgent = m.scheduler.Acquittals() // the lease can be revoked as soon as the handlers return
	}
	stop := m.acquitter.writeInBackground(m.queue, urgent)
	m.loseJobs()
	written := stop()
	m.acquitter.setPending(m.scheduler.Acquittals(), written)
}
