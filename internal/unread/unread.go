// Package unread tells how much of a response its caller has not read. A write does not: it succeeds until the buffers of
// both sockets are full, which takes half an hour at a short line a second.
package unread

import (
	"context"
	"net"
	"net/http"
	"net/netip"
)

type connKey struct{}

// ConnContext is an [http.Server.ConnContext]. [Backlog] needs it for Unix sockets.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// Backlog returns a number that is 0 if the caller of r has read everything, and grows with each write that it does not
// read. Only Linux knows that, and only of a caller in the same network namespace or on a Unix socket.
func Backlog(r *http.Request) (n int, known bool) {
	if conn, ok := r.Context().Value(connKey{}).(*net.UnixConn); ok {
		return sendQueue(conn)
	}
	server, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	caller, err := netip.ParseAddrPort(r.RemoteAddr)
	if !ok || err != nil {
		return 0, false
	}
	return receiveQueue(caller, server.AddrPort())
}
