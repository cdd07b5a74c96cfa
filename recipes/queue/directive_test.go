package queue_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestDirectiveOf(t *testing.T) {
	cause := errors.New("cause")
	for _, row := range []struct {
		err  error
		want queue.Directive
	}{
		{nil, queue.Directive{}},
		{cause, queue.Directive{}},
		{queue.Discard(nil), queue.Directive{Discard: true}},
		{pubsub.Discard(cause), queue.Directive{Discard: true}},
		{queue.Retry(cause, 0), queue.Directive{Retry: true}},
		{pubsub.Retry(queue.Snooze(time.Hour), time.Minute), queue.Directive{Retry: true, Delay: time.Minute}},
		{fmt.Errorf("wrapped: %w", pubsub.Snooze(time.Hour)), queue.Directive{Snooze: true, Delay: time.Hour}},
	} {
		require.Equal(t, row.want, queue.DirectiveOf(row.err), "%v", row.err)
		require.Equal(t, pubsub.Directive(row.want), pubsub.DirectiveOf(row.err), "%v", row.err)
	}
}
