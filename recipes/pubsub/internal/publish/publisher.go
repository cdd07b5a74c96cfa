package publish

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/batcher"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A batch lingers until it has enoughMessages or recordBytesMax.
	enoughMessages   = 64
	batchMessagesMax = 2048
	batchBytesMax    = 1 << 20
	pendingBytesMax  = 16 << 20
)

var errStopped = fmt.Errorf("%w: an earlier message has failed", store.ErrClosed)

// PublisherConfig configures a Publisher. Package pubsub documents the fields, as options.
type PublisherConfig struct {
	Linger   time.Duration
	InFlight int
	Pending  int
	Timeout  time.Duration

	StopAfterFailure bool
}

// Publisher publishes in the background. It has a batcher for each commit that may be in flight, and the messages of a
// key always use the same one. It is safe for concurrent use.
type Publisher struct {
	writer   *Writer
	batchers []*batcher.Batcher[*Pending]
	rotation atomic.Uint32 // of batchers, for messages without a key
	abort    context.CancelCauseFunc
	losses   batcher.Losses
	stopped  atomic.Bool // see PublisherConfig.StopAfterFailure
}

// Pending is a message in a Publisher.
type Pending struct {
	Done   chan struct{} // closed when Offset and Err are set
	Offset store.Offset
	Err    error

	draft *Draft
}

// Publisher returns a publisher, which must be closed.
func (w *Writer) Publisher(conf PublisherConfig) *Publisher {
	ctx, abort := context.WithCancelCause(context.Background())
	p := &Publisher{writer: w, abort: abort}
	for range conf.InFlight {
		p.batchers = append(p.batchers, batcher.New(batcher.Config[*Pending]{
			Linger:  conf.Linger,
			Enough:  batcher.Limit{Items: enoughMessages, Bytes: recordBytesMax},
			Pending: batcher.Limit{Items: conf.Pending, Bytes: pendingBytesMax},
			Size:    func(m *Pending) int { return m.draft.StoredBytes() },
			Cut:     cut,
			Commit:  func(batch []*Pending) { p.commit(ctx, conf, batch) },
			Busy:    w.client.Cleanup, // so that Client.Close lets the accepted messages be written
			Closing: w.client.Closing(),
		}))
	}
	return p
}

// Add accepts a message into m, as soon as the limits allow it.
func (p *Publisher) Add(ctx context.Context, d *Draft, m *Pending) error {
	var i uint32
	if len(p.batchers) > 1 {
		if i = p.rotation.Add(1); d.Key != "" {
			h := fnv.New32()
			h.Write([]byte(d.Key))
			i = h.Sum32()
		}
	}
	*m, d.span = Pending{Done: make(chan struct{}), draft: d}, p.writer.begin(ctx, d)
	err := p.batchers[i%uint32(len(p.batchers))].Add(ctx, m)
	if errors.Is(err, batcher.ErrClosed) {
		err = store.ErrClosed
	}
	if err != nil {
		d.span.End(err)
	}
	return err
}

// Flush waits until the messages that were accepted before it have an outcome, or ctx ends. It reports the losses.
func (p *Publisher) Flush(ctx context.Context) error {
	return p.losses.Report("messages", func() error {
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		return nil
	})
}

// wait waits until the messages that were accepted before it have an outcome, or ctx ends.
func (p *Publisher) wait(ctx context.Context) error {
	for _, b := range p.batchers {
		if err := b.Flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Close refuses further messages and flushes. If ctx ends first, the remaining messages fail.
func (p *Publisher) Close(ctx context.Context) error {
	for _, b := range p.batchers {
		b.Close()
	}
	gaveUp := p.wait(ctx)
	p.abort(store.ErrClosed)
	err := p.losses.Close("messages", func() error { return p.wait(context.WithoutCancel(ctx)) })
	p.writer.conf.Trimmer.Wait(ctx) // the process may be about to exit
	if err != nil && gaveUp != nil {
		return fmt.Errorf("%w: %w", gaveUp, err)
	}
	return err
}

// cut returns how many messages fit into one commit. One with a dedup id is committed alone.
func cut(waiting []*Pending) int {
	bytes := 0
	for n, m := range waiting {
		bytes += m.draft.StoredBytes()
		if n > 0 && (n == batchMessagesMax || bytes > batchBytesMax || m.draft.Dedup != "" || waiting[0].draft.Dedup != "") {
			return n
		}
	}
	return len(waiting)
}

// commit commits a batch and gives each message its outcome. If the store has no room for all of them, it commits the
// first ones that fit. Otherwise a smaller batch would succeed right after this one has failed.
func (p *Publisher) commit(ctx context.Context, conf PublisherConfig, batch []*Pending) {
	deadline := time.Now().Add(conf.Timeout)
	for n := len(batch); len(batch) > 0; n = min(n, len(batch)) {
		at, err := p.write(ctx, deadline, batch[:n])
		switch {
		case err == nil:
			p.complete(batch[:n], at, nil)
			batch = batch[n:]
		case n > 1 && errors.Is(err, client.ErrNoSpace) && !errors.Is(err, client.ErrUncertain):
			n /= 2
		default:
			if conf.StopAfterFailure && !errors.Is(err, store.ErrDuplicate) {
				p.stopped.Store(true)
			}
			p.complete(batch, store.Offset{}, err)
			return
		}
	}
}

// write stores messages in one commit, and returns the offset of the first.
func (p *Publisher) write(ctx context.Context, deadline time.Time, batch []*Pending) (store.Offset, error) {
	if err := context.Cause(ctx); err != nil {
		return store.Offset{}, err
	}
	if p.stopped.Load() {
		return store.Offset{}, errStopped
	}
	drafts := make([]*Draft, len(batch))
	for i, m := range batch {
		drafts[i] = m.draft
	}
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	at, bytes, err := p.writer.write(limited, drafts)
	p.writer.published(ctx, len(batch), bytes, err)
	if err != nil && ctx.Err() != nil {
		return at, fmt.Errorf("%w: %w", store.ErrClosed, err)
	}
	return at, err
}

// complete gives messages their offsets, which begin with at, or an error.
func (p *Publisher) complete(batch []*Pending, at store.Offset, err error) {
	w := p.writer
	if err == nil || errors.Is(err, store.ErrDuplicate) {
		p.losses.Succeeded()
	} else {
		p.losses.Add(len(batch), err)
		log := store.Recipe.For(w.client, w.conf.Topic.Name).Log
		log.Warn("publisher has given up on messages", "count", len(batch), "error", report.Text(err))
	}
	for i, m := range batch {
		m.Err = err
		if err == nil {
			m.Offset = store.Offset{Revision: at.Revision, Index: at.Index + uint64(i)}
		}
		end(m.draft.span, m.Offset, err)
		close(m.Done)
	}
}
