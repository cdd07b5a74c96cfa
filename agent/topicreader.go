package agent

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const (
	// keptBytes limits the window of a reader, apart from its newest message.
	keptBytes = 4 << 20
	// aheadBytes is how far a reader that catches up may be ahead of its fastest subscription.
	aheadBytes = 256 << 10
	// entryBytes is about what an entry takes besides its data.
	entryBytes = 128
	// readerLinger is how long a reader that is not live, or has ended, stays without being used.
	readerLinger = 10 * time.Second
	// progressDelay separates two wake-ups of a reader's subscriptions for progress alone.
	progressDelay = lineInterval / 4
)

// errReaderLeft tells a subscription to continue with another reader.
var errReaderLeft = errors.New("the reader does not have the next message")

// entry is a message that is encoded once for all subscriptions, or progress. It is immutable.
type entry struct {
	offset  pubsub.Offset
	topic   string
	item    []byte
	damaged error // why the message has no item
	total   int64 // the bytes of the reader's entries up to this one
}

func (e *entry) isProgress() bool { return e.offset.Index == gapless.ProgressIndex }

func (e *entry) size() int64 { return int64(len(e.item) + entryBytes) }

// topicReader is one gapless subscription of a hub to the cluster, and a window of its latest messages.
type topicReader struct {
	hub    *hub
	start  place
	wanted wakeup.Signal // taken has grown

	// The hub's mutex protects what follows.
	window     []*entry
	first      int           // the number of window[0] among all entries
	base, head pubsub.Offset // the window has every message after base, up to head
	total      int64         // the bytes of all entries
	taken      int64         // the bytes up to the latest entry that a subscription has taken
	used       time.Time
	isLive     bool  // it has read all that there was at its start
	err        error // why it has ended
	changed    chan struct{}
	progress   *time.Timer // will close changed; nil if no progress waits for that
}

func newTopicReader(h *hub, at place) *topicReader {
	return &topicReader{
		hub: h, start: at, wanted: wakeup.New(), base: at.after, head: at.after, used: time.Now(), changed: make(chan struct{}),
	}
}

// servesLocked reports whether the reader can be used from a place (the hub's invariant 1).
func (r *topicReader) servesLocked(at place) bool {
	if at.origin != r.start.origin || at.epoch != r.start.epoch || at.after.Compare(r.base) < 0 {
		return false
	}
	if skipped := r.start.accepted.beyond(at.after); len(skipped) > 0 && skipped.mark() != at.accepted.beyond(at.after).mark() {
		return false
	}
	order := at.after.Compare(r.head)
	return order < 0 || r.err == nil && (order == 0 || r.isLive)
}

// run reads, and keeps the window for as long as it is of use. started is called once the cluster has responded.
func (r *topicReader) run(started func()) {
	ctx, cancel := context.WithCancelCause(r.hub.ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer started()
		r.end(cause(ctx, r.read(ctx, started)))
	})
	for backoff.Sleep(ctx, readerLinger) {
		if r.isUnused() {
			break
		}
	}
	cancel(errReaderLeft)
	reading.Wait()
	r.drop()
}

// read returns why it has ended. After pubsub.ErrSlow or client.ErrClusterChanged, its subscriptions may have a gap.
func (r *topicReader) read(ctx context.Context, started func()) error {
	now, err := r.checkOrigin(ctx)
	if err != nil {
		return err
	}
	mayBeAnother := r.hub.subject.hasIncarnations() // the recipe reads the one that exists when it begins
	ctx = gapless.Request(ctx, r.start.accepted.byTopic())
	for m, err := range r.hub.subject.subscribe(ctx, pubsub.After(r.start.after)) {
		if _, damaged := errors.AsType[*pubsub.DecodeError](err); err != nil && !damaged {
			return err
		}
		if mayBeAnother {
			if _, err := r.checkOrigin(ctx); err != nil {
				return err
			}
			mayBeAnother = false
		}
		if r.hub.client.Epoch() != r.start.epoch {
			return client.ErrClusterChanged
		}
		if m.Offset.Index != gapless.ProgressIndex {
			r.add(r.newEntry(m, err))
		} else if isNeeded := r.advance(m.Offset, now.last); !isNeeded {
			return errReaderLeft
		}
		started()
		for r.isAhead() {
			if !r.wanted.Wait(ctx) {
				return context.Cause(ctx)
			}
		}
	}
	return errReaderLeft
}

// checkOrigin reads the span. It returns client.ErrClusterChanged unless the reader's offsets mean something there.
func (r *topicReader) checkOrigin(ctx context.Context) (*span, error) {
	now, err := r.hub.check(ctx)
	if err != nil {
		return nil, err
	}
	if now.origin != r.start.origin || now.epoch != r.start.epoch {
		return nil, client.ErrClusterChanged
	}
	return now, nil
}

func (r *topicReader) newEntry(m *pubsub.Msg[[]byte], damaged error) *entry {
	e := &entry{offset: m.Offset, topic: m.Topic, damaged: damaged}
	if damaged == nil {
		e.item = encode(r.hub.subject.item(m))
	}
	return e
}

// add appends a message to the window, and forgets the oldest ones.
func (r *topicReader) add(e *entry) {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	r.total += e.size()
	e.total = r.total
	r.window = append(r.window, e)
	r.head = e.offset
	for r.total-r.window[0].total > keptBytes {
		r.base = r.window[0].offset
		r.window[0] = nil
		r.window = r.window[1:]
		r.first++
	}
	r.wakeLocked()
}

// advance notes progress. It returns false if another reader takes over (the hub's invariant 2).
func (r *topicReader) advance(to, live pubsub.Offset) bool {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	if to != r.head && r.progress == nil {
		r.progress = time.AfterFunc(progressDelay, r.wake)
	}
	r.head = to
	r.isLive = to.Compare(live) >= 0
	at := r.start
	at.after = to
	if other := r.hub.readerForLocked(at, r); other != nil && (other.err == nil || !r.isLive) {
		r.err = errReaderLeft // at once, so that the other reader does not leave to this one
	}
	return r.err == nil
}

// isAhead reports whether the reader must wait for its subscriptions (the hub's invariant 3).
func (r *topicReader) isAhead() bool {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	return !r.isLive && r.total-r.taken > aheadBytes
}

func (r *topicReader) isUnused() bool {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	return (r.err != nil || !r.isLive && r.taken < r.total) && time.Since(r.used) >= readerLinger
}

// end gives the error to the subscriptions that have read the window. No further one must get a failure.
func (r *topicReader) end(err error) {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	r.err = err
	if !errors.Is(err, errReaderLeft) {
		r.hub.removeLocked(r)
	}
	r.wakeLocked()
}

// drop frees the window of a reader that has ended. A stalled subscription may still refer to the reader.
func (r *topicReader) drop() {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	r.hub.removeLocked(r)
	r.first += len(r.window)
	r.window = nil
}

func (r *topicReader) wake() {
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	r.wakeLocked()
}

func (r *topicReader) wakeLocked() {
	if r.progress != nil {
		r.progress.Stop()
		r.progress = nil
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

// cursor is a subscription's place in a reader. It is owned by the subscription's goroutine.
type cursor struct {
	reader *topicReader
	number int           // of the next entry
	after  pubsub.Offset // all up to it has been returned
	// isAtOwn is set until the cursor has passed the message at which it has started. Messages of two topics can have the
	// same offset, and a position is known to be after the first only.
	isAtOwn bool
}

func (r *topicReader) cursorLocked(after pubsub.Offset) *cursor {
	i, _ := slices.BinarySearchFunc(r.window, after, func(e *entry, after pubsub.Offset) int { return e.offset.Compare(after) })
	return &cursor{reader: r, number: r.first + i, after: after, isAtOwn: after != r.base}
}

// next waits for a message or progress. When ctx has ended, it still returns progress.
func (c *cursor) next(ctx context.Context) (*entry, error) {
	for {
		e, changed, err := c.look()
		if ctx.Err() != nil && (e == nil || !e.isProgress()) {
			return nil, context.Cause(ctx)
		}
		if e != nil || err != nil {
			return e, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// look returns the next entry, or the reader's end, or a channel that is closed when there may be one of them.
func (c *cursor) look() (*entry, <-chan struct{}, error) {
	r := c.reader
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	if c.number < r.first {
		return nil, nil, errReaderLeft
	}
	for _, e := range r.window[c.number-r.first:] {
		c.number++
		r.noteTakenLocked(e)
		if c.isNew(e) {
			c.after = e.offset
			return e, nil, nil
		}
	}
	if r.head.Compare(c.after) > 0 {
		c.after = r.head
		return &entry{offset: r.head}, nil, nil
	}
	return nil, r.changed, r.err
}

// isNew reports whether the subscription has not had an entry. It may have joined ahead of the reader.
func (c *cursor) isNew(e *entry) bool {
	order := e.offset.Compare(c.after)
	if order < 0 {
		return false
	}
	isOwn := order == 0 && c.isAtOwn
	c.isAtOwn = false
	return !isOwn
}

func (r *topicReader) noteTakenLocked(e *entry) {
	r.used = time.Now()
	if e.total > r.taken {
		r.taken = e.total
		r.wanted.Notify()
	}
}
