package server_test

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
)

// slowListener behaves like a TCP listener whose Close is descheduled: Accept fails first, further calls of Close
// return at once, and the port is free last.
type slowListener struct {
	net.Listener
	closing atomic.Bool
	stopped chan struct{} // closed when Accept fails
	proceed chan struct{} // lets the first Close return
}

func (l *slowListener) Close() error {
	if l.closing.Swap(true) {
		return net.ErrClosed
	}
	err := l.Listener.Close()
	close(l.stopped)
	<-l.proceed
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
			slow := &slowListener{Listener: l, stopped: make(chan struct{}), proceed: make(chan struct{})}
			m, err := server.Start(t.Context(), server.Config{
				DataDir: t.TempDir(), Sockets: sockets(slow),
				ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
			})
			require.NoError(t, err)
			<-m.Ready()
			var killing sync.WaitGroup
			killing.Go(m.Kill)
			<-slow.stopped
			select {
			case <-m.Done():
				t.Error("the member ended while its port was in use")
			case <-time.After(200 * time.Millisecond):
			}
			close(slow.proceed)
			killing.Wait()
		})
	}
}
