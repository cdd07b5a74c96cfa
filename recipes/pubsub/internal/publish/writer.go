package publish

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// MessageBytesMax limits the stored size of a message.
const MessageBytesMax = 1 << 20

// Trimmer is told of what is published. See retention.Trimmer.
type Trimmer interface {
	Published(ctx context.Context, messages, bytes int) (wait bool)
	Wait(ctx context.Context)
}

// Config configures a Writer. All fields are required.
type Config struct {
	Topic   *store.Handle
	Trimmer Trimmer
	// DedupWindow is the least time for which a dedup id is remembered.
	DedupWindow time.Duration
	// Duplicate returns the error for a dedup id that was first published at an offset.
	Duplicate func(id string, first store.Offset) error
}

// Writer publishes to one topic. It is safe for concurrent use.
type Writer struct {
	conf      Config
	client    *client.Client
	mint      *sequence.Mint
	space     *space.Guard
	rotation  atomic.Uint32 // of partitions, for messages without a key
	witness   atomic.Pointer[witness]
	opened    time.Time
	refreshed atomic.Int64 // by Stage, as a time.Duration since opened
}

// NewWriter returns a writer without contacting the cluster.
func NewWriter(conf Config) *Writer {
	c := conf.Topic.Client
	w := &Writer{conf: conf, client: c, mint: sequence.NewMint(), space: space.Of(c, conf.Topic.Keys.Prefix), opened: time.Now()}
	w.rotation.Store(rand.Uint32()) // a writer may publish only one message
	return w
}

// Draft is a message that is being published. The writer owns it and its memory from the call on.
type Draft struct {
	store.Message
	Dedup string // may be empty

	// rowWindow is the window of a relayed message's dedup id, by the clock of the row's writer. It is zero if the row has no time.
	rowWindow portable.Window
	// endedWindow is the mod revision of a dedup key whose window does not cover the message's row; 0 for none.
	endedWindow client.Revision

	span report.Span // in a Publisher; it is here because a Pending must stay comparable
}

// Check returns store.ErrTooLarge for a message that is.
func (d *Draft) Check() error {
	if n := d.StoredBytes(); n > MessageBytesMax {
		return fmt.Errorf("%w: %d bytes with key and headers; the limit is %d", store.ErrTooLarge, n, MessageBytesMax)
	}
	return nil
}

// begin reports that d is about to be published. It adds the hooks' headers, unless the message would then be too large:
// observing it must not make it fail.
func (w *Writer) begin(ctx context.Context, d *Draft) report.Span {
	span, added := store.Recipe.Send(ctx, w.client, w.conf.Topic.Name, 1)
	if own := d.Header; len(added) > 0 {
		if d.Header = report.Merge(added, own); d.Check() != nil {
			d.Header = own
		}
	}
	return span
}

// end reports the outcome of a message.
func end(span report.Span, at store.Offset, err error) {
	if span.On() {
		span.Sent(at.String(), err)
	}
}

// Publish commits one message.
func (w *Writer) Publish(ctx context.Context, d *Draft) (store.Offset, error) {
	span := w.begin(ctx, d)
	ctx, cancel := retry.Bounded(ctx, w.client)
	defer cancel()
	at, bytes, err := w.write(ctx, []*Draft{d})
	w.notify(ctx, 1, bytes, err)
	end(span, at, err)
	return at, err
}

// notify is published, and waits for a pass if the trimmer asks for that.
func (w *Writer) notify(ctx context.Context, messages, bytes int, err error) {
	if w.published(ctx, messages, bytes, err) {
		w.conf.Trimmer.Wait(ctx)
	}
}

// published tells the trimmer of a commit, or of a full store, in which a pass may make room.
func (w *Writer) published(ctx context.Context, messages, bytes int, err error) (wait bool) {
	if errors.Is(err, client.ErrNoSpace) {
		return w.conf.Trimmer.Published(ctx, 0, 0)
	}
	return err == nil && w.conf.Trimmer.Published(ctx, messages, bytes)
}
