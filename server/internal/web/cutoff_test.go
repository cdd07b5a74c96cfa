package web

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

type deadlineWriter struct {
	http.ResponseWriter
	deadline time.Time
}

func (w *deadlineWriter) SetWriteDeadline(at time.Time) error {
	w.deadline = at
	return nil
}

func TestOnlyARefusalCutsAResponseOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cutOff := func(cause error) bool {
			w := new(deadlineWriter)
			ctx, cancel := context.WithCancelCause(t.Context())
			stop := cutOffWith(ctx, &quietWriter{ResponseWriter: w})
			cancel(cause)
			synctest.Wait()
			stop()
			return !w.deadline.IsZero()
		}
		require.True(t, cutOff(status.Error(codes.Unavailable, "not read")))
		require.False(t, cutOff(context.Canceled))
	})
}
