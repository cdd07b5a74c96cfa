package server

import (
	"context"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/integration"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

// This file has what the tests inside and outside of the package need to run in virtual time.

// NewSockets returns a member's listeners, which are in memory inside of bubble.Test.
func NewSockets(t *testing.T) Sockets {
	return Sockets{Client: memnet.Listen(t), Peer: memnet.Listen(t)}
}

// ListenAgain returns listeners at the addresses of a member that has ended.
func ListenAgain(t *testing.T, old Sockets) Sockets {
	t.Helper()
	clients, err := memnet.ListenAt(old.Client.Addr().String())
	require.NoError(t, err)
	peers, err := memnet.ListenAt(old.Peer.Addr().String())
	require.NoError(t, err)
	return Sockets{Client: clients, Peer: peers}
}

// Connect returns a gRPC connection, which is closed with the test. It has no TLS unless opts say so.
func Connect(t *testing.T, addr string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	defaults := []grpc.DialOption{grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials())}
	conn, err := grpc.NewClient("passthrough:///"+addr, append(defaults, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// HTTPClient returns a client that keeps no connection open.
func HTTPClient() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, DisableKeepAlives: true}}
}

// VirtualUnlessTagged runs f in a bubble, or with the build tag integration in real time over TCP. It is for a test that
// proves more there: it measures time, its writers need not pause, or it restarts an emptied member. In memory such a
// member is given Config.Sockets, with which it waits less for its peers.
func VirtualUnlessTagged(t *testing.T, f func(*testing.T)) {
	if integration.Enabled {
		f(t)
		return
	}
	bubble.Test(t, f)
}

// Pace is called in round n of a loop that would otherwise stop a bubble's clock. It pauses only between bursts, so that
// what one round sets off overlaps with the next rounds. In real time it does nothing.
func Pace(t *testing.T, n int) {
	const burst = 7
	if n%burst == burst-1 {
		Elapse(t, 100*time.Millisecond)
	}
}

// startQuiet starts a member that is killed with the test, on new sockets unless cfg has some. The errors that the test
// provokes are not logged.
func startQuiet(ctx context.Context, t *testing.T, cfg Config) *server {
	t.Helper()
	if cfg.Sockets == (Sockets{}) {
		cfg.Sockets = NewSockets(t)
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	m, err := start(ctx, cfg)
	require.NoError(t, err)
	t.Cleanup(m.Kill)
	return m
}

// PassRevisionEpoch moves a bubble's clock past the date from which recoveries count revisions and terms. Before that date
// they would ignore the clock. Call it before anything sets a timer.
func PassRevisionEpoch(t *testing.T) {
	Elapse(t, time.Until(time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC)))
}

// Elapse lets d pass in a bubble, where work takes no time. In real time it does nothing.
func Elapse(t *testing.T, d time.Duration) {
	if bubble.Contains(t) {
		backoff.Sleep(t.Context(), d)
	}
}
