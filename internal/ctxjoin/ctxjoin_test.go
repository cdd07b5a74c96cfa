package ctxjoin

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

var errEnded = errors.New("ended")

func TestEndsWithTheOtherContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		other, cancelOther := context.WithTimeoutCause(t.Context(), time.Second, errEnded)
		defer cancelOther()
		plain, cancelPlain := WithCancel(t.Context(), other)
		defer cancelPlain()
		caused, cancelCaused := WithCancelCause(t.Context(), other)
		defer cancelCaused(nil)

		<-plain.Done()
		<-caused.Done()
		require.Equal(t, context.Canceled, context.Cause(plain))
		require.Equal(t, errEnded, context.Cause(caused))
		require.Equal(t, context.Canceled, caused.Err(), "the deadline is not inherited")
	})
}

func TestEndsWithTheParentAtOnce(t *testing.T) {
	parent, cancelParent := context.WithCancelCause(t.Context())
	plain, cancelPlain := WithCancel(parent, t.Context())
	defer cancelPlain()
	caused, cancelCaused := WithCancelCause(parent, t.Context())
	defer cancelCaused(nil)

	cancelParent(errEnded)
	require.Equal(t, errEnded, context.Cause(plain))
	require.Equal(t, errEnded, context.Cause(caused))
}

// countingContext counts the functions that are registered with it.
type countingContext struct {
	context.Context
	done       chan struct{}
	registered int
}

func (c *countingContext) Done() <-chan struct{} { return c.done }

func (c *countingContext) AfterFunc(func()) (stop func() bool) {
	c.registered++
	return func() bool {
		c.registered--
		return true
	}
}

func TestCancelReleasesTheOtherContext(t *testing.T) {
	other := &countingContext{Context: context.Background(), done: make(chan struct{})}
	plain, cancelPlain := WithCancel(t.Context(), other)
	caused, cancelCaused := WithCancelCause(t.Context(), other)
	require.Equal(t, 2, other.registered)

	cancelPlain()
	cancelCaused(errEnded)
	require.Zero(t, other.registered)
	require.Equal(t, context.Canceled, context.Cause(plain))
	require.Equal(t, errEnded, context.Cause(caused))
}
