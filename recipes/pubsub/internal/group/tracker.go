package group

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// tracker records the progress of a partition: which messages are unfinished, and the history of their attempts. The
// cursor is a snapshot of it. Each method makes its changes in one critical section, and sends no request.
type tracker struct {
	runID string
	dirty wakeup.Signal // to the cursorWriter: the cursor has changed
	room  wakeup.Signal // to the dispatcher: the window may have room

	// mu protects the fields below, and those of delivery and queue that name it. It is taken after cursorWriter.turn
	// or dispatcher.mu.
	mu            sync.Mutex
	window        window
	succeeded     bool         // a message has succeeded without a commit since the last snapshot
	newestSuccess store.Offset // the highest offset for which the handler has succeeded
}

func newTracker(runID string) *tracker {
	return &tracker{runID: runID, dirty: wakeup.New(), room: wakeup.New()}
}

// open starts with an empty window at a cursor.
func (t *tracker) open(cursor openedCursor, bytesMax int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.window = window{opened: true, found: cursor.found, cursor: cursor.written, bytesMax: bytesMax}
}

// add adds a message to the window, as handled if it is skipped. It returns false if there is no room. The caller
// holds dispatcher.mu, because making room reads the queues of messages.
func (t *tracker) add(d *delivery, skip bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	added := t.window.add(d)
	t.window.full = !added
	if !added {
		return false
	}
	if skip {
		t.doneLocked(d)
	}
	return true
}

// moveIfIdle moves the cursor to the position that reading has reached, unless a message is unfinished.
func (t *tracker) moveIfIdle(reached sequence.Position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.window.deliveries) == 0 {
		t.window.moveTo(reached)
	}
}

// view calls read while the window cannot change. read may log, but must not change it, wait, or call the tracker.
func (t *tracker) view(read func(*window)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	read(&t.window)
}

// begin records when the current message of a queue was first taken.
func (t *tracker) begin(q *queue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if q.began.IsZero() {
		q.began = time.Now()
	}
}

// setFailing records that the current message of a queue has failed or is snoozed. The window may then drop the queue's
// values.
func (t *tracker) setFailing(q *queue) {
	t.mu.Lock()
	q.failing = true
	t.mu.Unlock()
	t.room.Notify()
}

// failBatch records that a batch of a queue has failed, and returns its unhandled messages.
func (t *tracker) failBatch(q *queue, ds []*delivery) []*delivery {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(ds), func(d *delivery) bool { return d.handled })
	q.failing = len(left) > 0
	if q.failing && q.began.IsZero() { // a part of the batch was handled
		q.began = time.Now()
	}
	return left
}

// message returns a delivery's message, or nil if it is handled or the window has dropped it.
func (t *tracker) message(d *delivery) *store.Message {
	t.mu.Lock()
	defer t.mu.Unlock()
	return d.message
}

// history returns what is known about a message's attempts.
func (t *tracker) history(d *delivery) (_ history, lastError string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return d.history, d.lastError
}

// recordAttempt adds an attempt that has not succeeded to a message's history. failed says that it counts as a failure.
// The next write of the cursor stores it.
func (t *tracker) recordAttempt(d *delivery, v attempt.Verdict, failed bool) {
	detail := detailOf(d, v.Err)
	t.mu.Lock()
	defer t.mu.Unlock()
	if failed {
		d.failures++
		d.lastError = detail.Error
		d.setFailed(detail)
		d.timedOut = d.timedOut || timedOut(v)
	}
	d.attempted = true
	d.retryAt = time.Now().Add(v.Delay).UnixMilli()
	d.delay = 0
	if v.Requested {
		d.delay = v.Delay.Milliseconds()
	}
}

// storeSoon asks for a write of the cursor.
func (t *tracker) storeSoon() { t.dirty.Notify() }

// recordRepeat adds a repeat to a message's history, and returns how many it has.
func (t *tracker) recordRepeat(d *delivery, cause error) int {
	text := store.ShortError(cause)
	t.mu.Lock()
	defer t.mu.Unlock()
	d.repeats++
	d.lastError = text
	t.dirty.Notify()
	return d.repeats
}

// recordHoldup records that a message holds up its key, although the cause counts no failed attempt.
func (t *tracker) recordHoldup(d *delivery, cause error) {
	detail := detailOf(d, cause)
	t.mu.Lock()
	defer t.mu.Unlock()
	d.setFailed(detail)
}

// clearRejoined removes a message's crashes whose members have joined again. The caller serves the message.
func (t *tracker) clearRejoined(d *delivery, peers func() redelivery.Peers) {
	if len(d.crashes.Runs) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d.crashes = d.crashes.WithoutRejoined(peers())
}

// mark makes the snapshots count one more crash for each of the messages, so that the crash is already stored if the
// process dies during their call (rule crash-mark).
func (t *tracker) mark(ds []*delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range ds {
		d.marked = true
	}
}

// unmark undoes mark, after a call with the given plan.
func (t *tracker) unmark(ds []*delivery, plan redelivery.Plan) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range ds {
		d.marked = false
		d.suspicion = plan.SuspicionAfter()
	}
}

// handled reports whether all of the messages are handled.
func (t *tracker) handled(ds ...*delivery) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !slices.ContainsFunc(ds, func(d *delivery) bool { return !d.handled })
}

// committed reports whether any of the messages has had its commit.
func (t *tracker) committed(ds ...*delivery) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(ds, func(d *delivery) bool { return d.committed })
}

// done marks messages as handled.
func (t *tracker) done(ds ...*delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range ds {
		t.doneLocked(d)
	}
}

// succeed marks messages as handled after their handler's success, unless a commit has stored that.
func (t *tracker) succeed(ds ...*delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range ds {
		if !d.committed {
			t.succeeded = true
			t.doneLocked(d)
		}
	}
}

func (t *tracker) doneLocked(d *delivery) {
	t.window.done(d)
	t.room.Notify()
	t.dirty.Notify()
}

// doneByCommit marks messages as handled, and refuses further transactions for them. The caller has the cursor's turn.
// The commit has listed them in the cursor, which needs another write only if it can now advance.
func (t *tracker) doneByCommit(ds ...*delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	setSucceeded(&t.window.cursor)
	t.commitLocked(ds...)
}

// doneByBurial is doneByCommit for a dead letter's message. buried is what the cursor was stored with.
func (t *tracker) doneByBurial(d *delivery, buried store.Burials) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.window.cursor.Buried = buried
	t.commitLocked(d)
}

func (t *tracker) commitLocked(ds ...*delivery) {
	before := t.window.cursor.After
	for _, d := range ds {
		d.committed = true
		t.window.done(d)
	}
	t.room.Notify()
	if t.window.cursor.After != before {
		t.dirty.Notify()
	}
}

// noteSuccess records that the handler has succeeded for a message.
func (t *tracker) noteSuccess(d *delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d.offset.Compare(t.newestSuccess) > 0 {
		t.newestSuccess = d.offset
	}
}

// passedBySuccess reports whether the handler has succeeded for a later message.
func (t *tracker) passedBySuccess(d *delivery) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return d.offset.Compare(t.newestSuccess) < 0
}

// extent is the position and size of a window.
type extent struct {
	after               store.Offset
	unfinished, handled int
}

// setBlocked sets Cursor.Blocked. It returns the window's extent at that moment, and whether the value has changed.
func (t *tracker) setBlocked(blocked bool) (_ extent, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &t.window
	changed = w.cursor.Blocked != blocked
	w.cursor.Blocked = blocked
	if changed {
		t.dirty.Notify()
	}
	return extent{after: w.cursor.After, unfinished: len(w.deliveries), handled: len(w.acked)}, changed
}

// takeBlockedKeys returns the blocked keys that are due in the log, as far as the budget allows, and counts them as logged.
// total counts all blocked keys of the partition.
func (t *tracker) takeBlockedKeys(now time.Time, budget *logBudget) (due []blockedKey, total int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range t.window.deliveries {
		if !d.blocked(now) {
			continue
		}
		total++
		if d.detail.Error == "" || now.Sub(d.logged) < blockedRepeat {
			continue
		}
		allowed := budget.take(now)
		if allowed {
			d.logged = now
			due = append(due, blockedKey{offset: d.offset, history: d.history})
		}
	}
	return due, total
}

// oldAndFailing reports whether a message holds up its key, and was published or first failed store.BlockedAfter ago. The
// time that it has waited counts, or else each trimmed message of a key would hold up the next ones for that long.
func (t *tracker) oldAndFailing(d *delivery) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return d.since > 0 && time.Since(time.UnixMilli(min(d.published, d.since))) >= store.BlockedAfter
}

// unstored counts the messages that were handled since the last snapshot.
func (t *tracker) unstored() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.window.unstored
}

// snapshot returns the next value of the cursor, in which the given messages have succeeded. The caller has the cursor's turn.
func (t *tracker) snapshot(succeeded ...*delivery) store.Cursor {
	next := t.snapshotHandled(succeeded...)
	if len(succeeded) > 0 {
		setSucceeded(&next)
	}
	return next
}

// snapshotBuried is snapshot for a message that becomes a dead letter, which is no success.
func (t *tracker) snapshotBuried(d *delivery) store.Cursor {
	next := t.snapshotHandled(d)
	next.Buried = next.Buried.With(d.published, time.Now().UnixMilli())
	return next
}

func (t *tracker) snapshotHandled(handled ...*delivery) store.Cursor {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.succeeded {
		t.succeeded = false
		setSucceeded(&t.window.cursor)
	}
	return t.window.snapshot(t.runID, handled...)
}

// setSucceeded records in a cursor that a message has just succeeded.
func setSucceeded(c *store.Cursor) {
	c.Succeeded = time.Now().UnixMilli()
	c.Buried = store.Burials{}
}
