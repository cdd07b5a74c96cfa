package unread

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// request returns what net/http would pass to a handler.
func request(ctx context.Context, conn net.Conn) *http.Request {
	ctx = context.WithValue(ConnContext(ctx, conn), http.LocalAddrContextKey, conn.LocalAddr())
	return (&http.Request{RemoteAddr: conn.RemoteAddr().String()}).WithContext(ctx)
}

// awaitBytes returns when n bytes have arrived, and leaves them unread.
func awaitBytes(t *testing.T, conn net.Conn, n int) {
	raw, err := conn.(syscall.Conn).SyscallConn()
	require.NoError(t, err)
	require.NoError(t, raw.Read(func(fd uintptr) bool {
		arrived, _, _ := unix.Recvfrom(int(fd), make([]byte, n), unix.MSG_PEEK)
		return arrived == n
	}))
}

func TestBacklogGrowsUntilTheCallerReads(t *testing.T) {
	for network, address := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		listener, err := net.Listen(network, address)
		require.NoError(t, err)
		defer listener.Close()
		caller, err := net.Dial(network, listener.Addr().String())
		require.NoError(t, err)
		defer caller.Close()
		conn, err := listener.Accept()
		require.NoError(t, err)
		defer conn.Close()
		r := request(t.Context(), conn)

		for written := range 3 {
			before, known := Backlog(r)
			require.True(t, known, network)
			_, err = conn.Write([]byte("a"))
			require.NoError(t, err)
			awaitBytes(t, caller, written+1)
			after, _ := Backlog(r)
			require.Greater(t, after, before, network)
		}
		_, err = io.ReadFull(caller, make([]byte, 3))
		require.NoError(t, err)
		n, known := Backlog(r)
		require.True(t, known, network)
		require.Zero(t, n, network)

		if network == "tcp" {
			for _, r.RemoteAddr = range []string{"127.0.0.1:0", listener.Addr().String(), "pipe"} {
				_, known = Backlog(r)
				require.False(t, known, r.RemoteAddr)
			}
		}
	}
}
