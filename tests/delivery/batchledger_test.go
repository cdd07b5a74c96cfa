//go:build integration

package delivery

import (
	"math"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// batchLedger records what the processes have done to the batches.
type batchLedger struct {
	mu           bubble.Mutex        // protects the fields below, and the histories
	histories    map[string]*history // by the name of the plan
	canceledJobs map[queue.ID]bool
}

// history is the record of one batch. Tasks are identified by their effect keys.
type history struct {
	plan      *plan
	producers int  // that are running, or may have a late request
	started   bool // a Start has returned nil
	refused   bool // a Start has returned ErrClosed

	added     map[string]task // Add has returned nil, or a handler has got the task
	discarded map[string]queue.ID

	cancelCalled bool
	canceledBy   client.Revision // at which a Cancel had returned nil; otherwise the maximum

	repairErr error // of the Retry after the repair

	followUps map[queue.ID]bool
	awaited   []batch.Status
}

func newBatchLedger() *batchLedger {
	return &batchLedger{histories: make(map[string]*history), canceledJobs: make(map[queue.ID]bool)}
}

func (l *batchLedger) add(p *plan, producers int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.histories[p.name] = &history{
		plan: p, producers: producers, canceledBy: math.MaxInt64,
		added: make(map[string]task), discarded: make(map[string]queue.ID), followUps: make(map[queue.ID]bool),
	}
}

// update calls change with the lock held.
func (l *batchLedger) update(planName string, change func(*history)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(l.histories[planName])
}

func (l *batchLedger) added(t task) {
	l.update(t.Batch, func(h *history) { h.added[t.effectKey()] = t })
}

// cancelJob allows that the job is counted as removed.
func (l *batchLedger) cancelJob(id queue.ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.canceledJobs[id] = true
}
