// Package offlinetest has a client for tests that send no request. Their binaries need not link the server.
package offlinetest

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// NewClient returns a client that never connects and logs nothing. It is closed with the test.
func NewClient(t testing.TB) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{
		Endpoints: []string{"member.invalid:2379"},
		Dialer:    func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed },
		Logger:    slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
