package producer

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// exclusiveMax limits the transactions in flight that are not shared.
const exclusiveMax = 8

// committer writes the jobs of concurrent calls. Calls that arrive while a shared transaction is in flight form the next
// one. That one starts when all callers of the last have woken up, so it also gets their next calls. Otherwise callers in
// a loop would take turns in two groups. A call that is alone commits on its own goroutine, and no goroutine outlives its
// transaction.
type committer struct {
	// exclusive has an element for each transaction of a batch, of a bulk request, or of a job with a unique key, whose
	// size or refusal must not affect others.
	exclusive chan struct{}
	shared    *writer // used by the goroutine that has set busy

	mu      sync.Mutex // protects what follows, and the batches of calls
	busy    bool
	waiting []*call
	idle    []*writer // of exclusive transactions
}

// call is the jobs of one caller, which are written together.
type call struct {
	store    *store.Store
	jobs     []*Job
	oneShard bool
	isBulk   bool
	inPlace  int // see room

	request   *schema.Request // nil unless the jobs are a combined request
	settledIn *store.Queue    // nil unless the job repeats one of a combined request; see invariant 13

	replaced int // jobs that its last transaction cancels
	result
	batch *batch        // nil while the call waits for one
	done  chan struct{} // of a call that waits; closed when it has its result
}

// addTo returns the load of a transaction with the call.
func (c *call) addTo(l load) load {
	if c.request != nil {
		l.ops++
	}
	return l.with(c.jobs...)
}

// result is the outcome of a call. One field is set.
type result struct {
	ids     []string
	holders []string // of the unique keys, if one is taken
	err     error
}

// batch is a shared transaction. It is canceled when no caller waits for it.
type batch struct {
	callers int // that have neither woken up with their result nor given up
	ended   bool
	cancel  context.CancelFunc
}

func newCommitter() *committer {
	return &committer{exclusive: make(chan struct{}, exclusiveMax), shared: new(writer)}
}

// deleteWriterKeys deletes the keys of a committer that is no longer used.
func deleteWriterKeys(ctx context.Context, m *committer) {
	m.mu.Lock()
	writers := slices.Clone(m.idle)
	if !m.busy {
		writers = append(writers, m.shared)
	}
	m.mu.Unlock()
	for _, w := range writers {
		w.deleteKey(ctx)
	}
}

// submit writes the jobs of a call.
func (m *committer) submit(ctx context.Context, c *call) result {
	if c.oneShard || c.isBulk || (load{}).with(c.jobs...).unique > 0 {
		select {
		case m.exclusive <- struct{}{}:
			defer func() { <-m.exclusive }()
			m.commitAlone(ctx, c)
			return c.result
		case <-ctx.Done():
			return result{err: retry.GaveUp(ctx, c.store.Client)}
		}
	}
	m.mu.Lock()
	if !m.busy {
		m.busy = true
		m.mu.Unlock()
		defer m.startNext() // also if Config.Token or an interceptor panics
		m.shared.commit(ctx, c)
		return c.result
	}
	c.done = make(chan struct{})
	m.waiting = append(m.waiting, c)
	m.mu.Unlock()
	select {
	case <-c.done:
		m.leave(c)
		return c.result
	case <-ctx.Done():
		return result{err: m.withdraw(c, retry.GaveUp(ctx, c.store.Client))}
	}
}

// commitAlone writes a call with an idle writer, or with a new one. So there are only as many keys as concurrent calls.
func (m *committer) commitAlone(ctx context.Context, c *call) {
	w := new(writer)
	m.mu.Lock()
	if last := len(m.idle) - 1; last >= 0 {
		w = m.idle[last]
		m.idle = m.idle[:last]
	}
	m.mu.Unlock()
	w.commit(ctx, c)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.idle = append(m.idle, w)
}

// withdraw ends the wait of a call, and returns its error.
func (m *committer) withdraw(c *call, why error) error {
	if sent := m.leave(c); sent {
		return fmt.Errorf("%w: %w", client.ErrUncertain, why)
	}
	return why
}

// leave ends the wait of a call, and reports whether the call was in a transaction.
func (m *committer) leave(c *call) (sent bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := c.batch
	if b == nil {
		m.waiting = slices.DeleteFunc(m.waiting, func(other *call) bool { return other == c })
		return false
	}
	b.callers--
	if b.callers == 0 {
		b.cancel()
	}
	if b.callers == 0 && b.ended {
		m.startNextLocked()
	}
	return true
}

// startNext starts a transaction for the waiting calls, or clears busy.
func (m *committer) startNext() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.startNextLocked()
}

func (m *committer) startNextLocked() {
	m.busy = len(m.waiting) > 0
	if m.busy {
		go m.commitWaiting()
	}
}

// commitWaiting writes the waiting calls that fit into one transaction. Its last caller starts the next one.
func (m *committer) commitWaiting() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	b := &batch{cancel: cancel}
	calls := m.takeWaiting(b)
	if len(calls) > 0 { // they may all have given up
		m.shared.commit(ctx, calls...)
	}

	m.mu.Lock()
	b.ended = true
	if b.callers == 0 {
		m.startNextLocked()
	}
	m.mu.Unlock()
	for _, c := range calls {
		close(c.done)
	}
}

// takeWaiting moves the waiting calls that fit into one transaction to a batch.
func (m *committer) takeWaiting(b *batch) []*call {
	m.mu.Lock()
	defer m.mu.Unlock()
	var total load
	for i, c := range m.waiting {
		total = c.addTo(total)
		if i > 0 && (!total.fits() || c.sharesCaller(m.waiting[:i])) {
			break
		}
		c.batch = b
		b.callers++
	}
	calls := slices.Clone(m.waiting[:b.callers])
	m.waiting = slices.Delete(m.waiting, 0, b.callers)
	return calls
}
