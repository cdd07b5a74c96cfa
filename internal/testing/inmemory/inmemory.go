// Package inmemory starts a member whose connections are in memory, so that a test can run it in a
// testing/synctest bubble.
package inmemory

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
)

const bufferSize = 8 << 10

// Member is a cluster of one. It ends with the test.
type Member struct {
	Server   *server.Server
	t        *testing.T
	listener *bufconn.Listener
}

// Start returns a member that is ready. Each of changes may alter its configuration.
func Start(t *testing.T, changes ...func(*server.Config)) *Member {
	m := &Member{t: t, listener: bufconn.Listen(bufferSize)}
	conf := server.Config{
		DataDir: t.TempDir(), HeartbeatInterval: 200 * time.Millisecond,
		AdvertiseClientURLs: []string{"http://member.invalid:2379"}, AdvertisePeerURLs: []string{"http://member.invalid:2380"},
		Sockets: server.Sockets{Client: m.listener, Peer: bufconn.Listen(bufferSize)},
	}
	for _, change := range changes {
		change(&conf)
	}
	s, err := server.Start(t.Context(), conf)
	require.NoError(t, err)
	m.Server = s
	t.Cleanup(s.Kill)
	select {
	case <-s.Ready():
	case <-s.Done():
		require.NoError(t, s.Err())
	}
	return m
}

// Dial connects to the member, for a client that the caller makes.
func (m *Member) Dial(ctx context.Context) (net.Conn, error) { return m.listener.DialContext(ctx) }

// Client returns a new client, which is closed with the test.
func (m *Member) Client() *client.Client {
	c, _ := m.CuttableClient()
	return c
}

// CuttableClient is Client with a function that breaks the client's connections, and refuses new ones for d.
func (m *Member) CuttableClient() (c *client.Client, cut func(d time.Duration)) {
	return m.ClientWith(client.Config{})
}

// ClientWith is CuttableClient with a configuration, whose endpoints and dialer it sets. Without a logger, nothing is logged.
func (m *Member) ClientWith(conf client.Config) (c *client.Client, cut func(d time.Duration)) {
	var mu sync.Mutex // protects conns and downUntil
	var conns []net.Conn
	var downUntil time.Time
	conf.Endpoints = []string{"member.invalid:2379"}
	conf.Dialer = func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := m.listener.DialContext(ctx)
		if err != nil {
			return nil, err
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Now().Before(downUntil) {
			_ = conn.Close()
			return nil, net.ErrClosed
		}
		conns = append(conns, conn)
		return conn, nil
	}
	conf.Logger = cmp.Or(conf.Logger, slog.New(slog.DiscardHandler))
	c, err := client.New(conf)
	require.NoError(m.t, err)
	m.t.Cleanup(func() { _ = c.Close() })
	return c, func(d time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		for _, conn := range conns {
			_ = conn.Close()
		}
		conns, downUntil = nil, time.Now().Add(d)
	}
}

// Elapse lets d pass on the bubble's clock, which advances only while the member and its clients are idle.
func (m *Member) Elapse(d time.Duration) { time.Sleep(d) }
