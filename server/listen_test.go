package server_test

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/server"
)

// slowListener behaves like a TCP listener whose Close is descheduled: Accept fails first, further calls of Close
// return at once, and the port is free last.
type slowListener struct {
	net.Listener
	closing, free atomic.Bool
}

func (l *slowListener) Close() error {
	if l.closing.Swap(true) {
		return net.ErrClosed
	}
	err := l.Listener.Close()
	time.Sleep(200 * time.Millisecond)
	l.free.Store(true)
	return err
}

func TestPortsAreFreeWhenTheMemberHasEnded(t *testing.T) {
	t.Parallel()
	for kind, sockets := range map[string]func(net.Listener) server.Sockets{
		"client": func(l net.Listener) server.Sockets { return server.Sockets{Client: l} },
		"peer":   func(l net.Listener) server.Sockets { return server.Sockets{Peer: l} },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			slow := &slowListener{Listener: l}
			m, err := server.Start(t.Context(), server.Config{
				DataDir: t.TempDir(), Sockets: sockets(slow),
				ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
			})
			require.NoError(t, err)
			<-m.Ready()
			m.Kill()
			require.True(t, slow.free.Load())
		})
	}
}

func TestStartWaitsForAPortThatIsBeingClosed(t *testing.T) {
	t.Parallel()
	addr := ports.Addr(t)
	earlier, err := net.Listen("tcp", addr)
	require.NoError(t, err)
	closing := time.AfterFunc(50*time.Millisecond, func() { _ = earlier.Close() })
	defer closing.Stop()
	m, err := server.Start(t.Context(), server.Config{
		DataDir: t.TempDir(), ListenClientURLs: []string{"http://" + addr}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
	})
	require.NoError(t, err)
	m.Kill()
}
