package worker

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	eventsMax = 256 // that wait for the loop
	yieldsMax = 64  // times that the loop lets handlers run before it writes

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
	completer *completer
	memory    *memory
	unwritten atomic.Int64 // see space.Record.Unwritten
	late      lateDeliveries

	events chan func()
	tasks  sync.WaitGroup // all goroutines but those of jobs
	// ctx is for watches and requests. Canceling it ends the member without further writes.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// jobsCtx is the parent of the handlers' contexts.
	jobsCtx    context.Context
	cancelJobs context.CancelCauseFunc

	jobs    map[scheduler.Job]*job // that run, or whose end is being written
	running int                    // goroutines of jobs
	waiters []func() bool          // see await
	writes  []*scheduler.Request   // not yet passed to the completer
	pending int                    // requests without a response
	watches map[int]*shardWatch
	resumed <-chan struct{} // see attempt.Gate.Paused

	expired       int64 // jobs that were not reported yet
	lastExpired   string
	startsWritten time.Time // see reportStarts

	joined        bool // its key may exist
	joinInTransit bool // the request that creates its key may still arrive
	paused        bool
	stopping      bool // Run's context has ended
	draining      bool // that, or a guest has enough jobs
	forgetting    bool // old shards are being removed
	measuring     bool // see followRoom
	upkeeps       int64
	swept         time.Time
	samples       []sample // oldest first
}

// end waits for the jobs that are left, and leaves the acquittals that it has not written to the next member.
func (m *member) end() {
	stop := m.acquitEarly()
	m.loseJobs()
	written := stop()
	m.acquittals = slices.DeleteFunc(m.scheduler.Acquittals(), func(key string) bool { return slices.Contains(written, key) })
}
