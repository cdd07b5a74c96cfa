package counter

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// A watch that waits for the cluster ends with the error of its context.
func TestWatchEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, err := client.New(client.Config{
			Endpoints: []string{"none"}, RequestTimeout: time.Millisecond,
			Dialer: func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") },
		})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		for _, err := range NewInt64(c, "n").Watch(ctx) {
			require.ErrorIs(t, err, context.Canceled)
		}
	})
}
