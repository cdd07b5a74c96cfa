package recipes

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// The outage begins before the client has a session.
func TestWaitExpiresInAnEarlyOutage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const timeout, wait = 100 * time.Millisecond, 300 * time.Millisecond
		a := &app{App: &cmdutil.App{Timeout: timeout}}
		c, err := client.New(client.Config{
			Endpoints: []string{memnet.Addr(t)}, RequestTimeout: timeout,
			Dialer: func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed },
			Logger: slog.New(slog.DiscardHandler),
		})
		require.NoError(t, err)
		defer func() { _ = c.Close() }()

		l := lock.New(c, "l")
		_, err = acquire(t.Context(), a, c, "l", lockOptions{bounded: true, wait: wait}, l.TryAcquire, l.Acquire)
		require.ErrorIs(t, err, errWaited)
		require.ErrorIs(t, err, client.ErrUnavailable)

		_, err = a.enter(t.Context(), c, "b", enterOptions{count: 2, bounded: true, wait: wait})
		require.ErrorIs(t, err, errWaited)
		require.ErrorIs(t, err, client.ErrUnavailable)
	})
}
