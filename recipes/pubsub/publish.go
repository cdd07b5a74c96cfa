package pubsub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/publish"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// MessageBytesMax is the maximum stored size of a message's value, key and headers.
const MessageBytesMax = publish.MessageBytesMax

// PublishOption is an option of Publish, PublishTx and Publisher.Publish.
type PublishOption func(*publication)

// publication is what the options of a message make.
type publication struct {
	key     string
	keyed   bool
	header  Header
	dedup   string
	timeout time.Duration
}

// Key sets the message's key, overriding WithKey.
func Key(key string) PublishOption {
	return func(p *publication) { p.key, p.keyed = key, true }
}

// WithHeader adds a header.
func WithHeader(name, value string) PublishOption {
	return func(p *publication) {
		if p.header == nil {
			p.header = Header{}
		}
		p.header[name] = value
	}
}

// Timeout limits each call of a group's handler for this message, in place of the
// limit set by [WithTimeout]. It does not apply to a batch of several messages.
func Timeout(d time.Duration) PublishOption { return func(p *publication) { p.timeout = d } }

// DedupID sets the message's dedup id. Another message with the same id is not published within the dedup window; see
// [WithDedupWindow].
func DedupID(id string) PublishOption { return func(p *publication) { p.dedup = id } }

// sendFunc is one of the ways to publish a message.
type sendFunc func(context.Context, *publish.Draft) (store.Offset, error)

// send makes a message of a value, and passes it through the publish middleware to put.
func (t *Topic[T]) send(ctx context.Context, v T, opts []PublishOption, put sendFunc) (at store.Offset, err error) {
	var p publication
	for _, o := range opts {
		o(&p)
	}
	if !p.keyed && t.keyOf != nil {
		p.key = t.keyOf(v)
	}
	payload, err := t.codec.Encode(v)
	switch {
	case err != nil:
		err = fmt.Errorf("encode message: %w", err)
	case t.outgoing == nil:
		at, err = p.send(ctx, payload, put)
	default:
		at, err = t.intercept(ctx, p, payload, put)
	}
	return at, t.wrap("publish to", err)
}

// send sets the reserved headers, checks the size and calls put with a message that shares no memory with the caller.
func (p publication) send(ctx context.Context, payload []byte, put sendFunc) (store.Offset, error) {
	store.DeleteRedriveHeaders(p.header)
	if p.timeout > 0 {
		WithHeader(store.HeaderTimeout, strconv.FormatInt(max(p.timeout.Milliseconds(), 1), 10))(&p)
	}
	d := &publish.Draft{Message: store.Message{Key: p.key, Header: p.header, Payload: bytes.Clone(payload)}, Dedup: p.dedup}
	if err := d.Check(); err != nil {
		return store.Offset{}, err
	}
	return put(ctx, d)
}

// Publish publishes a message and returns its offset once a majority of the cluster's members has stored it. If a
// response is lost, Publish retries until ctx ends, and the message is stored once. It is a request.
//
// Errors include [ErrDuplicate], [ErrTooLarge], [ErrNoTopic], and [client.ErrNoSpace] once 90 % of the store's quota is
// in use, unless the topic holds little. The message was not published unless the error is [client.ErrUncertain].
func (t *Topic[T]) Publish(ctx context.Context, v T, opts ...PublishOption) (Offset, error) {
	at, err := t.send(ctx, v, opts, t.writer.Publish)
	return Offset(at), err
}

// PublishTx stages a message in a transaction of [client.Client.Update]. It is published at the transaction's revision,
// if that commits, and the caller may work for any time before. A topic keeps the order of the calls.
// Each message costs one condition and one operation, or two of each with a [DedupID], and the topic usually
// two more conditions, of the 128 that a server allows by default.
//
// Errors include [ErrDuplicate], [ErrTooLarge], and those of the codec and of reads.
// A duplicate leaves the transaction usable, and an id that has become taken by the commit is a conflict.
// The other errors, and any that a middleware adds after staging, fail it even if the caller ignores them.
func (t *Topic[T]) PublishTx(tx *client.Tx, v T, opts ...PublishOption) error {
	staged := false
	_, err := t.send(tx.Context(), v, opts, func(ctx context.Context, d *publish.Draft) (store.Offset, error) {
		err := t.writer.Stage(ctx, tx, d)
		staged = staged || err == nil
		return store.Offset{}, err
	})
	if err != nil && (staged || !errors.Is(err, ErrDuplicate)) {
		attempt.StagingFailed(tx)
		tx.BeforeCommit(func() error { return err })
	}
	return err
}

// republish stages a dead letter's message again.
func (t *topic) republish(tx *client.Tx, m *store.Message) error {
	return t.writer.Restage(tx, &publish.Draft{Message: *m})
}
