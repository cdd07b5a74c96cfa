//go:build !linux

package unread

import (
	"net"
	"net/netip"
)

func sendQueue(*net.UnixConn) (int, bool) { return 0, false }

func receiveQueue(_, _ netip.AddrPort) (int, bool) { return 0, false }
