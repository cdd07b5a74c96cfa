package harness

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

// The kernel holds the reservation, so another process is refused as this one is.
func TestReservedPortIsFreeForItsMemberOnly(t *testing.T) {
	addrs, err := ReservePorts(1)
	require.NoError(t, err)
	port := int(netip.MustParseAddrPort(addrs[0]).Port())
	_, err = reserve(port)
	require.Error(t, err, "while the member is down")

	l, err := net.Listen("tcp", addrs[0])
	require.NoError(t, err)
	defer l.Close()
	require.Error(t, probe(port), "a port that has a listener")
}
