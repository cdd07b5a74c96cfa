//go:build integration

package servertest_test

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/servertest"
)

// The port of a member that is down refuses connections, and an outgoing connection cannot take it.
// Other systems than Linux differ in which explicit binds they refuse.
func TestPortIsReservedWhileDown(t *testing.T) {
	c := servertest.One(t)
	other, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer other.Close()
	addr, err := net.ResolveTCPAddr("tcp", c.Endpoints()[0])
	require.NoError(t, err)

	c.Kill(0)
	_, err = net.Dial("tcp", addr.String())
	require.ErrorIs(t, err, syscall.ECONNREFUSED)
	_, err = (&net.Dialer{LocalAddr: addr}).Dial("tcp", other.Addr().String())
	require.ErrorIs(t, err, syscall.EADDRINUSE)

	c.Restart(0)
	_, err = c.Client().Put(t.Context(), "key", nil)
	require.NoError(t, err)
}
