package ctxjoin

import (
	"context"
	"errors"
	"testing"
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
