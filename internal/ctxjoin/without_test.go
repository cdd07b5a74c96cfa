package ctxjoin

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

var (
	errReleased = errors.New("released")
	errSignal   = errors.New("signal")
)

func TestWithoutCancelFromOutlastsTheHandleButNotTheDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		handle, release := context.WithCancelCause(t.Context())
		derived, cancel := context.WithTimeout(handle, time.Minute)
		defer cancel()
		ctx, stop := WithoutCancelFrom(derived, handle)
		defer stop()
		began := time.Now()
		release(errReleased)
		<-ctx.Done()
		require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(began))
	})
}

func TestWithoutCancelFromEndsWithAnyOtherCancellation(t *testing.T) {
	handle, release := context.WithCancelCause(t.Context())
	caller, cancel := context.WithCancelCause(t.Context())
	before, stop := WithoutCancelFrom(caller, handle)
	defer stop()
	release(errReleased)
	cancel(errSignal)
	<-before.Done()
	require.ErrorIs(t, context.Cause(before), errSignal)

	after, stop := WithoutCancelFrom(caller, handle)
	defer stop()
	require.ErrorIs(t, context.Cause(after), errSignal)
}

// interrupted is a context that calls interrupt before the nth call of its method Err.
type interrupted struct {
	context.Context
	n         int32
	calls     atomic.Int32
	interrupt func()
}

func (c *interrupted) Err() error {
	if c.calls.Add(1) == c.n {
		c.interrupt()
	}
	return c.Context.Err()
}

func TestWithoutCancelFromOutlastsAHandleThatEndsDuringTheCall(t *testing.T) {
	for n := int32(1); n <= 3; n++ {
		bubble.Test(t, func(t *testing.T) {
			handle, release := context.WithCancelCause(t.Context())
			parent := &interrupted{Context: handle, n: n, interrupt: func() { release(errReleased) }}
			ctx, stop := WithoutCancelFrom(parent, handle)
			defer stop()
			release(errReleased)
			synctest.Wait()
			require.NoError(t, ctx.Err(), "the handle has ended before read %d of the parent", n)
		})
	}
}
