package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// WindowMessages limits the unfinished messages of a partition: those that were read and are not handled.
	WindowMessages = 256
	// spanMax limits the messages from the oldest unfinished one on, so at least 4,096 handled ones pass it. Each of those
	// is in every write of the cursor. The limit is on the sum, which finishing a message never raises, so a new owner
	// reads as far as the last one has.
	spanMax = 4096 + WindowMessages
	// windowsBytes limits the size of the values in windows. The partitions of a topic share it evenly.
	windowsBytes = 16 << 20
	// cursorErrorsMax is how many of the most common errors of its messages a cursor has.
	cursorErrorsMax = 4
)

// delivery is a message in a window. The first block of fields is immutable.
//
// tracker.mu protects the last block. attempted, timedOut, suspicion and the history, except for its repeats, since and
// detail, are changed only by the goroutine that serves the message's queue, which therefore reads them without the lock.
type delivery struct {
	offset    store.Offset
	record    sequence.ID
	key       string        // see store.ShortKey
	published int64         // in Unix milliseconds
	timeout   time.Duration // of a call for this message alone

	slot *attempt.Slot // or nil; owned by the goroutine that serves the message

	// Protected by dispatcher.mu. queue is set once, by dispatch, so the holder of a dispatched message needs no lock.
	queue    *queue // nil if the message is skipped
	requeued bool   // it was in a batch that failed
	// foundRepeated means that an earlier owner has counted a repeat, as it does for each message of a batch that hangs.
	foundRepeated bool

	// Protected by tracker.mu.
	// next is after the last commit that ends with this message or the handled ones directly behind it, or zero.
	next      sequence.Position
	message   *store.Message // nil once it is handled, or was dropped to make room
	handled   bool
	committed bool // it is handled by a transaction, or buried
	attempted bool // this consumer has made an attempt
	timedOut  bool // one of those attempts has timed out
	history
	lastError string    // of an attempt by this consumer
	logged    time.Time // when this consumer last logged that the message blocks its key
	suspicion redelivery.Suspicion
	marked    bool // the cursor counts the current call as a crash
}

// compareOffset orders a delivery and an offset, for a binary search.
func compareOffset(d *delivery, o store.Offset) int { return d.offset.Compare(o) }

// history is what a cursor stores about the attempts of an unhandled message.
type history struct {
	failures int
	crashes  redelivery.Crashes
	repeats  int   // see attempt.Repeated
	retryAt  int64 // when the next attempt is due, in Unix milliseconds
	delay    int64 // in milliseconds, if the handler has chosen retryAt

	// Set only for a message with a key that has failed or was repeated.
	since  int64 // when that first happened, in Unix milliseconds
	detail store.Detail
}

// addTo stores the history in a cursor, whose maps are not nil.
func (h history) addTo(c *store.Cursor, o store.Offset) {
	if h.failures > 0 {
		c.Failures[o.String()] = h.failures
	}
	if h.failures > 0 || h.delay > 0 {
		c.Retries[o.String()] = h.retryAt
	}
	if h.delay > 0 {
		c.Delays[o.String()] = h.delay
	}
	if h.repeats > 0 {
		c.Repeats[o.String()] = h.repeats
	}
	if h.crashes.Count > 0 {
		c.Crashes[o.String()] = h.crashes.Count
	}
	if len(h.crashes.Runs) > 0 {
		c.CrashedIn[o.String()] = h.crashes.Runs
	}
	if h.since > 0 {
		c.Since[o.String()] = h.since
		c.Details[o.String()] = h.detail
	}
}

// window is the progress of a consumer. It does no I/O, and is not safe for concurrent use.
type window struct {
	opened     bool           // the cursor is open; until then the other fields are zero
	found      store.Cursor   // as the consumer found it
	cursor     store.Cursor   // up to the first of deliveries; its lists and maps are not used
	deliveries []*delivery    // the unfinished messages, in order
	acked      []store.Offset // the handled messages after the first of those, in order
	reached    store.Offset   // of the last message that was added
	bytes      int            // of the messages that deliveries hold, and of handled ones that may share their memory
	bytesMax   int
	full       bool // the next message waits for room
	unstored   int  // messages that were handled since the last snapshot
}

// span counts the messages that were read, from the oldest unfinished one on.
func (w *window) span() int { return len(w.deliveries) + len(w.acked) }

// add appends a message with its stored history. It returns false if there is no room.
func (w *window) add(d *delivery) bool {
	size := d.message.MemoryBytes()
	if len(w.deliveries) >= WindowMessages || w.span() >= spanMax {
		return false
	}
	if w.bytes+size > w.bytesMax {
		if w.dropValues(); w.bytes > 0 && w.bytes+size > w.bytesMax {
			return false
		}
	}
	if c := &w.found; len(c.Retries)+len(c.Failures)+len(c.Crashes)+len(c.Repeats) > 0 {
		o := d.offset.String()
		d.history = history{
			failures: c.Failures[o],
			crashes:  redelivery.Crashes{Count: c.Crashes[o], Runs: c.CrashedIn[o]},
			repeats:  c.Repeats[o],
			retryAt:  c.Retries[o],
			delay:    c.Delays[o],
			since:    c.Since[o],
			detail:   c.Details[o],
		}
		d.detail.Key = d.key
		if d.key != "" && d.failures > 0 && d.since == 0 { // a writer may drop the time
			d.since = time.Now().UnixMilli()
		}
		d.foundRepeated = d.repeats > 0
	}
	w.deliveries, w.bytes, w.reached = append(w.deliveries, d), w.bytes+size, d.offset
	return true
}

// dropValues drops the messages that wait for a failing key, and stops counting the handled ones. It drops all of them,
// because the messages of a record share its memory.
func (w *window) dropValues() {
	w.bytes = 0
	for _, d := range w.deliveries {
		if q := d.queue; q != nil && q.failing && !q.batched() {
			d.message = nil
		}
		if d.message != nil {
			w.bytes += d.message.MemoryBytes()
		}
	}
}

// done marks a message as handled, and keeps only its offset. It moves the cursor as far as all messages are handled.
func (w *window) done(d *delivery) {
	i, unfinished := slices.BinarySearchFunc(w.deliveries, d.offset, compareOffset)
	if !unfinished {
		return
	}
	d.handled = true
	d.message = nil
	if d.queue != nil {
		d.queue.failing = false
		d.queue.began = time.Time{}
	}
	w.unstored++
	w.deliveries = slices.Delete(w.deliveries, i, i+1)
	w.acked = insertOffset(w.acked, d.offset)
	if i == 0 {
		w.advance()
		w.moveTo(d.next)
	} else if previous := w.deliveries[i-1]; d.next.Revision > previous.next.Revision {
		previous.next = d.next
	}
	if len(w.deliveries) == 0 {
		w.bytes = 0
	}
}

// advance moves the cursor past the handled messages that precede all unfinished ones. There must be one.
func (w *window) advance() {
	n := len(w.acked)
	if len(w.deliveries) > 0 {
		n, _ = slices.BinarySearchFunc(w.acked, w.deliveries[0].offset, store.Offset.Compare)
	}
	w.cursor.Advance(w.acked[n-1])
	w.acked = slices.Delete(w.acked, 0, n)
}

// insertOffset adds an offset to a sorted list.
func insertOffset(offsets []store.Offset, o store.Offset) []store.Offset {
	i, _ := slices.BinarySearchFunc(offsets, o, store.Offset.Compare)
	return slices.Insert(offsets, i, o)
}

// moveTo records that all messages up to a position are handled.
func (w *window) moveTo(at sequence.Position) {
	if at.Revision > w.cursor.Revision {
		w.cursor.Revision, w.cursor.From = at.Revision, at.From
	}
}

// snapshot returns the cursor to store, in which the messages of also are handled. run is the Run of the marked calls.
func (w *window) snapshot(run string, also ...*delivery) store.Cursor {
	w.cursor.Seq++
	w.unstored = 0
	c := w.cursor
	// What the found cursor says about messages that have not been read yet is kept.
	c.Failures, c.Retries = after(w.found.Failures, w.reached), after(w.found.Retries, w.reached)
	c.Crashes, c.CrashedIn = after(w.found.Crashes, w.reached), after(w.found.CrashedIn, w.reached)
	c.Repeats, c.Delays = after(w.found.Repeats, w.reached), after(w.found.Delays, w.reached)
	c.Since = after(w.found.Since, w.reached)
	c.Details = after(w.found.Details, w.reached)
	c.Acked = slices.Clone(w.acked)
	c.Errors = nil
	for _, d := range w.deliveries {
		if slices.Contains(also, d) {
			c.Acked = insertOffset(c.Acked, d.offset)
			continue
		}
		h := d.history
		if d.marked {
			h.crashes = h.crashes.With(run)
		}
		h.addTo(&c, d.offset)
		if d.lastError != "" {
			if c.Errors == nil {
				c.Errors = make(map[string]int)
			}
			c.Errors[d.lastError]++
		}
	}
	c.Acked = append(c.Acked, w.found.AckedAfter(w.reached)...)
	c.LimitDetails()
	keepCommonest(c.Errors)
	if c.Errors == nil && len(c.Failures) > 0 {
		c.Errors = w.found.Errors // the failures are an earlier owner's
	}
	return c
}

// keepCommonest deletes all but the cursorErrorsMax largest counts.
func keepCommonest(counts map[string]int) {
	if len(counts) <= cursorErrorsMax {
		return
	}
	texts := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	for _, text := range texts[cursorErrorsMax:] {
		delete(counts, text)
	}
}

// after returns a copy of the entries of a cursor's map that are after an offset.
func after[V any](entries map[string]V, offset store.Offset) map[string]V {
	out := make(map[string]V)
	for text, v := range entries {
		if o, err := store.ParseOffset(text); err == nil && o.Compare(offset) > 0 {
			out[text] = v
		}
	}
	return out
}
