package group

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errDrained is the cause of the handlers' context after the drain timeout. It is no failure of the consumer.
var errDrained = errors.New("drain timeout expired")

// errClosing is that cause after Client.Close. It is no failure either: the consumer stores its cursor and leaves.
var errClosing = fmt.Errorf("%w: %w", store.ErrLost, client.ErrClosed)

// failure returns why the consumer has failed, or nil.
func (c *consumer) failure() error {
	if cause := context.Cause(c.handling); !errors.Is(cause, errDrained) && !errors.Is(cause, errClosing) {
		return cause
	}
	return nil
}
