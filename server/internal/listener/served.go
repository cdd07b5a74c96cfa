package listener

import (
	"context"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// An HTTP client that does not take stallBytes within stallTimeout loses its connection.
const (
	stallBytes   = 64 << 10
	stallTimeout = 20 * time.Second
)

// servedConn is a connection of a Server.
type servedConn struct {
	conn
	server *Server
	ctx    context.Context // done when it is closed
	sent   atomic.Uint64
}

// Context returns a context that is done when the connection is closed.
func (c *servedConn) Context() context.Context { return c.ctx }

// BytesSent returns how much gRPC has written to the connection.
func (c *servedConn) BytesSent() uint64 { return c.sent.Load() }

// Abort closes the connection without TLS's closing message, which would wait for a client that does not read.
func (c *servedConn) Abort() {
	if secure, ok := c.Conn.(interface{ NetConn() net.Conn }); ok {
		_ = secure.NetConn().Close()
	}
	_ = c.Close()
}

// grpcConn counts its traffic.
type grpcConn struct{ *servedConn }

func (c grpcConn) Read(p []byte) (int, error) {
	n, err := c.servedConn.Read(p)
	c.server.received.Add(uint64(n))
	return n, err
}

func (c grpcConn) Write(p []byte) (int, error) {
	n, err := c.servedConn.Write(p)
	c.sent.Add(uint64(n))
	c.server.sent.Add(uint64(n))
	return n, err
}

// LocalAddr returns an address that also has the connection's Context, BytesSent and Abort. It is the only part of a
// connection that gRPC shows to a handler, in the peer of its context.
func (c grpcConn) LocalAddr() net.Addr { return connAddr{c.Conn.LocalAddr(), c.servedConn} }

type connAddr struct {
	net.Addr
	*servedConn
}

// httpConn gives up on a client that stalls.
type httpConn struct {
	*servedConn
	in io.Reader
}

func (c httpConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c httpConn) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, stallBytes) {
		if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
			return n, err
		}
		written, err := c.servedConn.Write(part)
		if n += written; err != nil {
			return n, err
		}
	}
	return n, nil
}

// Credentials returns the option with which a gRPC server learns the TLS state of a Server's connections. The handshake
// itself is the [Gate]'s.
func Credentials() grpc.ServerOption { return grpc.Creds(established{insecure.NewCredentials()}) }

// established reports a handshake that is over; a connection without TLS is left to the embedded credentials.
type established struct {
	credentials.TransportCredentials
}

func (e established) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if c, ok := raw.(grpcConn); ok {
		if state := c.tlsState(); state != nil {
			level := credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}
			return raw, credentials.TLSInfo{State: *state, CommonAuthInfo: level}, nil
		}
	}
	return e.TransportCredentials.ServerHandshake(raw)
}

func (e established) Clone() credentials.TransportCredentials { return e }
