package ports

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPortIsFreeForItsServerOnly(t *testing.T) {
	addr, err := net.ResolveTCPAddr("tcp", Addr(t))
	require.NoError(t, err)
	other, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer other.Close()

	for range 2 { // before the server's first start, and after its end
		_, err = net.Dial("tcp", addr.String())
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
		_, err = (&net.Dialer{LocalAddr: addr}).Dial("tcp", other.Addr().String())
		require.ErrorIs(t, err, syscall.EADDRINUSE)

		server, err := net.Listen("tcp", addr.String())
		require.NoError(t, err)
		require.NoError(t, server.Close())
	}
}
