package pubsub

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

var errNotPublished = errors.New("publish middleware returned nil without a successful call of next")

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
// it is staged; in a Publisher and an outbox, when it is accepted.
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
func (t *topic) intercept(ctx context.Context, p publication, payload []byte, put sendFunc) (at store.Offset, err error) {
	var passed bool
	next := PublishFunc(func(ctx context.Context, m *Outgoing) (err error) {
		changed := p
		changed.key, changed.header = m.Key, maps.Clone(m.Header)
		at, err = changed.send(ctx, m.Payload, put)
		m.Offset, passed = Offset(at), err == nil
		return err
	})
	for _, m := range slices.Backward(t.outgoing) {
		next = m(next)
	}
	m := &Outgoing{Topic: t.Name(), Key: p.key, Header: Header{}, Payload: payload}
	maps.Copy(m.Header, p.header)
	if err = next(ctx, m); err == nil && !passed {
		err = errNotPublished
	}
	return at, err
}
