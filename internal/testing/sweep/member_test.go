package sweep_test

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/sweep"
	"github.com/latchkey-go/latchkey/server"
)

// inProcess is the backend of one member in virtual time, with connections in memory.
func inProcess(t *testing.T, f func(*testing.T, sweep.Cluster)) {
	bubble.Test(t, func(t *testing.T) {
		m := &member{ctx: t.Context(), dir: t.TempDir()}
		require.NoError(t, m.Replace(""))
		defer func() { m.server.Kill() }()
		f(t, m)
	})
}

type member struct {
	ctx      context.Context
	dir      string
	starts   int
	server   *server.Server
	listener atomic.Pointer[bufconn.Listener]
}

func (m *member) Config() client.Config {
	return client.Config{Endpoints: []string{"member.invalid:2379"}, Dialer: func(ctx context.Context, _ string) (net.Conn, error) {
		return m.listener.Load().DialContext(ctx)
	}}
}

func (m *member) Replace(snapshot string) (err error) {
	if m.server != nil {
		m.server.Kill()
	}
	m.starts++
	const bufferSize = 8 << 10
	clients := bufconn.Listen(bufferSize)
	cfg := server.Config{
		DataDir: filepath.Join(m.dir, fmt.Sprint(m.starts)), InitialClusterToken: fmt.Sprint("start", m.starts),
		AdvertiseClientURLs: []string{"http://member.invalid:2379"}, AdvertisePeerURLs: []string{"http://member.invalid:2380"},
		Sockets:           server.Sockets{Client: clients, Peer: bufconn.Listen(bufferSize)},
		HeartbeatInterval: 200 * time.Millisecond, Auth: server.Auth{BcryptCost: 4},
	}
	if snapshot != "" {
		if _, err := server.Restore(server.RestoreConfig{
			Snapshot: snapshot, DataDir: cfg.DataDir, AdvertisePeerURLs: cfg.AdvertisePeerURLs, BumpRevision: -1,
		}); err != nil {
			return err
		}
	}
	started, err := server.Start(m.ctx, cfg)
	if err != nil {
		return err
	}
	m.server = started
	select {
	case <-started.Ready():
		m.listener.Store(clients)
		return nil
	case <-started.Done():
		return started.Err()
	}
}
