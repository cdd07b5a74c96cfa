package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/reserve"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errDrained is the cause of the handlers' context after the drain timeout. It is no failure of the consumer.
var errDrained = errors.New("drain timeout expired")

// errClosing is that cause after Client.Close. It is no failure either: the consumer stores its cursor and leaves.
var errClosing = fmt.Errorf("%w: %w", store.ErrLost, client.ErrClosed)

// lifetime tells the parts of a consumer when to stop, and lets each of them stop the others. It is safe for concurrent
// use.
type lifetime struct {
	started time.Time

	reading     context.Context // ends when the consumer stops: no more calls may start
	stopReading context.CancelFunc

	handling     context.Context // of the handlers; ends when the consumer has failed, or drained for too long
	stopHandling context.CancelCauseFunc
}

// newLifetime returns a lifetime in which the end of ctx ends reading, but not handling.
func newLifetime(ctx context.Context) *lifetime {
	l := &lifetime{started: time.Now()}
	l.reading, l.stopReading = context.WithCancel(ctx)
	l.handling, l.stopHandling = context.WithCancelCause(reserve.Without(context.WithoutCancel(ctx)))
	return l
}

// stopped reports whether reading has ended.
func (l *lifetime) stopped() bool { return l.reading.Err() != nil }

// fail ends handling and reading. Only the first cause counts.
func (l *lifetime) fail(cause error) {
	l.stopHandling(cause)
	l.stopReading()
}

// failure returns why the consumer has failed, or nil.
func (l *lifetime) failure() error {
	if cause := context.Cause(l.handling); !errors.Is(cause, errDrained) && !errors.Is(cause, errClosing) {
		return cause
	}
	return nil
}
