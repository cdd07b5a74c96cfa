package agent

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// readerTurns limits the readers of a hub that are starting. The subscriptions that wait can often use one of those.
const readerTurns = 16

// sharedFeeds has a hub for each subject that has subscriptions. The zero value is empty. It is safe for concurrent use.
type sharedFeeds struct {
	running sync.WaitGroup // until the goroutines of all hubs have ended

	mu       sync.Mutex // protects what follows, and hub.users
	hubs     map[hubKey]*hub
	isClosed bool
}

type hubKey struct {
	topicKey
	isPattern bool
}

// enter returns the hub for a key. A new one reads the given subject. leave must follow a success.
func (f *sharedFeeds) enter(c *client.Client, key hubKey, of subject) (*hub, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isClosed {
		return nil, errStopping
	}
	if f.hubs == nil {
		f.hubs = make(map[hubKey]*hub)
	}
	h := f.hubs[key]
	if h == nil {
		h = newHub(c, of)
		f.hubs[key] = h
		f.running.Go(h.wait)
	}
	h.users++
	return h, nil
}

func (f *sharedFeeds) leave(key hubKey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.hubs[key]
	h.users--
	if h.users == 0 {
		delete(f.hubs, key)
		h.cancel()
	}
}

// close returns when the subscriptions have left, and nothing reads for them.
func (f *sharedFeeds) close() {
	f.mu.Lock()
	f.isClosed = true
	f.mu.Unlock()
	f.running.Wait()
}

// hub reads a subject for all of its subscriptions, so that their number costs the cluster nothing.
//
//	cluster --> live reader (a window of the newest messages) --> the subscriptions that are up to date
//	cluster --> reader that catches up -------------------------> the subscriptions at or after its start
//
// The invariants:
//
//  1. A subscription uses a reader only from a position after which that has, or will have, all that it needs. If there is
//     none, it starts one at its position.
//  2. A reader ends at a position from which another can be used. So one is left when all have caught up.
//  3. A live reader waits for no subscription, and one that catches up only for its fastest. A subscription that falls out
//     of a window looks for a reader again.
type hub struct {
	client  *client.Client
	subject subject
	users   int

	ctx     context.Context // ends when the last subscription leaves
	cancel  context.CancelFunc
	running sync.WaitGroup

	opened   spanRounds // for new subscriptions
	expired  spanRounds // for new subscriptions from the earliest message
	current  spanRounds
	starting turns

	mu      sync.Mutex // protects readers, and their fields that change
	readers []*topicReader
}

func newHub(c *client.Client, of subject) *hub {
	h := &hub{client: c, subject: of, starting: make(turns, readerTurns)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.opened = spanRounds{spawn: h.running.Go, read: func() (*span, error) { return h.open(false) }}
	h.expired = spanRounds{spawn: h.running.Go, read: func() (*span, error) { return h.open(true) }}
	h.current = spanRounds{spawn: h.running.Go, read: func() (*span, error) { return readSpan(h.ctx, c, of) }}
	return h
}

// wait returns when the hub has no subscriptions, and its goroutines have ended.
func (h *hub) wait() {
	<-h.ctx.Done()
	h.running.Wait()
}

func (h *hub) open(expires bool) (s *span, err error) {
	err = h.subject.open(h.ctx, func() error {
		if expires {
			expire(h.ctx, h.client, h.subject)
		}
		s, err = readSpan(h.ctx, h.client, h.subject)
		return err
	})
	return s, err
}

// check reads the span, through any outage.
func (h *hub) check(ctx context.Context) (*span, error) {
	for {
		s, err := h.current.get(ctx)
		if !errclass.Retryable.Has(err) || !backoff.Sleep(ctx, lineInterval) {
			return s, err
		}
	}
}

// place is where a subscription or a reader is.
type place struct {
	origin   string
	epoch    uint64
	after    pubsub.Offset
	accepted trims // their messages need not be read
}

// read yields the messages and the progress after a place, as a gapless subscription does. It ends only with an error.
func (h *hub) read(ctx context.Context, at place) iter.Seq2[*entry, error] {
	return func(yield func(*entry, error) bool) {
		for {
			c, err := h.join(ctx, at)
			for err == nil {
				var e *entry
				if e, err = c.next(ctx); err == nil && !yield(e, nil) {
					return
				}
			}
			if !errors.Is(err, errReaderLeft) {
				yield(nil, err)
				return
			}
			at.after = c.after
		}
	}
}

// join returns a cursor at a place (invariant 1).
func (h *hub) join(ctx context.Context, at place) (*cursor, error) {
	if c := h.find(at); c != nil {
		return c, nil
	}
	if err := h.starting.take(ctx); err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.readerForLocked(at, nil); r != nil {
		h.starting.give()
		return r.cursorLocked(at.after), nil
	}
	r := newTopicReader(h, at)
	h.readers = append(h.readers, r)
	h.running.Go(func() { r.run(sync.OnceFunc(h.starting.give)) })
	return r.cursorLocked(at.after), nil
}

func (h *hub) find(at place) *cursor {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.readerForLocked(at, nil); r != nil {
		return r.cursorLocked(at.after)
	}
	return nil
}

// readerForLocked returns a reader, other than except, that can be used from a place. It returns nil if there is none.
func (h *hub) readerForLocked(at place, except *topicReader) *topicReader {
	for _, r := range h.readers {
		if r != except && r.servesLocked(at) {
			r.used = time.Now()
			return r
		}
	}
	return nil
}

func (h *hub) removeLocked(r *topicReader) {
	h.readers = slices.DeleteFunc(h.readers, func(other *topicReader) bool { return other == r })
}
