package retry

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestAlwaysEndsOnlyWithTheClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		errs := []error{client.ErrUnavailable, client.ErrPermissionDenied, client.ErrNoSpace, client.ErrTooLarge, client.ErrClosed}
		var troubles []error
		err := Always(t.Context(), func(err error) { troubles = append(troubles, err) }, func() error { return errs[len(troubles)] })
		require.ErrorIs(t, err, client.ErrClosed)
		require.Equal(t, errs[:4], troubles)
	})
}

func TestAlwaysBacksOffAfterRefusals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		attempts, last := 0, time.Now()
		err := Always(ctx, nil, func() error {
			require.LessOrEqual(t, time.Since(last), MaxRefusalPause)
			attempts, last = attempts+1, time.Now()
			return client.ErrPermissionDenied
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.Less(t, attempts, 10+int(2*time.Hour/MaxRefusalPause))
	})
}
