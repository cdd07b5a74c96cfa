package callback

import (
	"context"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestEveryEndOfAFunctionIsAResult(t *testing.T) {
	require.NoError(t, Run(func() error { return nil }))
	require.Equal(t, io.EOF, Run(func() error { return io.EOF }))
	require.Equal(t, ErrGoexit, Run(func() error { runtime.Goexit(); return nil }))
	var p *PanicError
	require.ErrorAs(t, Run(func() error { panic("boom") }), &p)
	require.Equal(t, "boom", p.Value)
	require.Contains(t, p.Error(), "callback_test.go")
}

func TestWithinDoesNotWaitForAHungFunction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, io.EOF)
		defer cancel()
		release := make(chan struct{})
		defer close(release)
		require.Equal(t, io.EOF, Within(ctx, func(context.Context) error { <-release; return nil }))
	})
}
