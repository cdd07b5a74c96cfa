package pubsub

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

var (
	errNotPublished    = errors.New("publish middleware returned nil without a successful call of next")
	errBatchMiddleware = errors.New("WithMiddleware is an option of Run; with Batches, wrap the loop's body")
)

// Outgoing is a message on its way into a topic, as publish middleware sees it.
type Outgoing struct {
	Topic string
	// Key, Header and Payload may be replaced before next is called. Header is not nil.
	Key     string
	Header  Header
	Payload []byte
	// Offset is set when next has returned nil in Topic.Publish.
	Offset Offset
}

// PublishFunc publishes a message.
type PublishFunc func(ctx context.Context, m *Outgoing) error

// PublishMiddleware wraps every way to publish. It must call next, or refuse the message
// with an error. In Publish, next returns when the message is durable; in PublishTx, when
// it is staged; in a Publisher, when it is accepted.
type PublishMiddleware func(next PublishFunc) PublishFunc

// WithPublishMiddleware wraps what this Topic object publishes; the first middleware is
// the outermost. Redriven dead letters have passed it before, and do not again.
func WithPublishMiddleware(m ...PublishMiddleware) Option {
	return func(o *options) {
		if o.outgoing == nil {
			o.outgoing = new([]PublishMiddleware)
		}
		*o.outgoing = append(*o.outgoing, m...)
	}
}

// intercept passes a message through the publish middleware to put.
func (t *topic) intercept(ctx context.Context, d *draft, put func(context.Context, *draft) (Offset, error)) (at Offset, err error) {
	var passed bool
	next := PublishFunc(func(ctx context.Context, m *Outgoing) error {
		changed := &draft{key: m.Key, header: maps.Clone(m.Header), payload: m.Payload}
		delete(changed.header, headerGroup)
		if timeout := d.header[headerTimeout]; timeout != "" {
			changed.header = report.Merge(Header{headerTimeout: timeout}, changed.header)
		}
		err := t.place(changed)
		if err == nil {
			at, err = put(ctx, changed)
		}
		m.Offset, passed = at, err == nil
		return err
	})
	for _, m := range slices.Backward(t.outgoing) {
		next = m(next)
	}
	m := &Outgoing{Topic: t.name, Key: d.key, Header: Header{}, Payload: d.payload}
	maps.Copy(m.Header, d.header.public())
	if err = next(ctx, m); err == nil && !passed {
		err = errNotPublished
	}
	return at, err
}

// RawHandler is a group's handler as middleware sees it: with the value as bytes.
type RawHandler func(ctx context.Context, m *Msg[[]byte]) error

// Middleware wraps a group's handler. The Value and Header of a message are shared with
// other subscribers: a middleware may replace them, but must not change them in place.
type Middleware func(next RawHandler) RawHandler

// WithMiddleware wraps the handler of Group.Run; the first middleware is the outermost.
// The value is decoded after the last one. Batches, which has no handler, refuses it.
func WithMiddleware(m ...Middleware) RunOption {
	return func(c *runConfig) { c.middleware = append(c.middleware, m...) }
}

// wrap returns the handler that calls h through middleware.
func (t *Topic[T]) wrap(h func(context.Context, *Msg[T]) error, middleware []Middleware) handler {
	next := RawHandler(func(ctx context.Context, raw *Msg[[]byte]) error {
		v, err := t.codec.Decode(raw.Value)
		if err != nil {
			return &DecodeError{Topic: t.name, Offset: raw.Offset, Err: err}
		}
		return h(ctx, &Msg[T]{
			Topic: raw.Topic, Partition: raw.Partition, Offset: raw.Offset, Key: raw.Key, Header: raw.Header,
			Time: raw.Time, Value: v, Attempt: raw.Attempt, cursor: raw.cursor,
		})
	})
	for _, m := range slices.Backward(middleware) {
		next = m(next)
	}
	undecoded := &Topic[[]byte]{topic: t.topic, codec: Raw()}
	return undecoded.handler(next)
}

// handler returns the handler that calls h with one message.
func (t *Topic[T]) handler(h func(context.Context, *Msg[T]) error) handler {
	return func(ctx context.Context, a *attempt) error {
		m, err := t.deliver(a, a.deliveries[0])
		if err != nil {
			return err
		}
		return h(ctx, m)
	}
}
