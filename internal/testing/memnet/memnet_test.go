package memnet

import (
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func connect(t *testing.T, l net.Listener) (dialed, accepted net.Conn) {
	dialed, err := Dial(t.Context(), "http://"+l.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dialed.Close() })
	accepted, err = l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _ = accepted.Close() })
	return dialed, accepted
}

func TestMemoryBehavesLikeTCP(t *testing.T) {
	check := func(t *testing.T) {
		l := Listen(t)
		addr := l.Addr().String()
		require.Equal(t, bubble.Contains(t), Has(addr))
		_, err := ListenAt(addr)
		require.ErrorIs(t, err, syscall.EADDRINUSE)

		require.NoError(t, l.Close())
		_, err = Dial(t.Context(), addr)
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
		_, err = l.Accept()
		require.ErrorIs(t, err, net.ErrClosed)

		l, err = ListenAt(addr)
		require.NoError(t, err)
		defer l.Close()
		dialed, accepted := connect(t, l)
		require.Equal(t, dialed.LocalAddr().String(), accepted.RemoteAddr().String())
		_, err = io.WriteString(dialed, "sent before Close")
		require.NoError(t, err)
		require.NoError(t, dialed.Close())
		got, err := io.ReadAll(accepted)
		require.NoError(t, err)
		require.Equal(t, "sent before Close", string(got))
		_, err = dialed.Read(got)
		require.ErrorIs(t, err, net.ErrClosed)
	}
	t.Run("TCP", check)
	t.Run("memory", func(t *testing.T) { bubble.Test(t, check) })
}

func TestDeadlinesPassInVirtualTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dialed, _ := connect(t, Listen(t))
		start := time.Now()
		require.NoError(t, dialed.SetDeadline(start.Add(time.Hour)))
		_, err := dialed.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, time.Hour, time.Since(start))

		require.NoError(t, dialed.SetDeadline(start.Add(2*time.Hour)))
		n, err := dialed.Write(make([]byte, bufferBytes+1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, bufferBytes, n)
		require.Equal(t, 2*time.Hour, time.Since(start))
	})
}
