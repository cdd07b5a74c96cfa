package listener

import (
	"context"
	"crypto/tls"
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
	stream io.ReadWriter // what its server reads and writes: conn, or a greetedConn on top of it
	server *Server
	ctx    context.Context // done when it is closed
	// What gRPC has written and read.
	sent, received atomic.Uint64
	// slot is set before the first request. It is nil for a connection within the process.
	slot *slot
	// notice is the top of stream if the connection may carry relayed calls; otherwise it is nil.
	notice atomic.Pointer[noticeStream]
}

// newConn wraps raw. closed is called once, when it is closed.
func (s *Server) newConn(raw net.Conn, closed func(*servedConn)) *servedConn {
	ctx, cancel := context.WithCancel(context.Background())
	c := &servedConn{server: s, ctx: ctx}
	c.conn = conn{Conn: raw, closed: func() {
		cancel()
		closed(c)
	}}
	c.stream = &c.conn
	return c
}

// Context returns a context that is done when the connection is closed.
func (c *servedConn) Context() context.Context { return c.ctx }

// BytesSent returns how much gRPC has written to the connection.
func (c *servedConn) BytesSent() uint64 { return c.sent.Load() }

// BytesReceived returns how much gRPC has read from the connection.
func (c *servedConn) BytesReceived() uint64 { return c.received.Load() }

// StreamBytes returns the memory that each stream of the connection may take outside gRPC.
func (c *servedConn) StreamBytes() int64 {
	if _, relayed := c.Conn.(relayedConn); relayed {
		return relayWindowBytes + 2*frameBytes // the response, and a copy buffer for each direction
	}
	return 0
}

// Abort closes the connection without TLS's closing message, which would wait for a client that does not read.
func (c *servedConn) Abort() {
	switch raw := c.Conn.(type) {
	case *tls.Conn:
		_ = raw.NetConn().Close()
	case relayedConn:
		raw.client.Abort()
	}
	_ = c.Close()
}

// grpcConn counts its traffic.
type grpcConn struct{ *servedConn }

func (c grpcConn) Read(p []byte) (int, error) {
	n, err := c.stream.Read(p)
	c.received.Add(uint64(n))
	c.server.received.Add(uint64(n))
	return n, err
}

func (c grpcConn) Write(p []byte) (int, error) {
	n, err := c.stream.Write(p)
	c.sent.Add(uint64(n))
	c.server.sent.Add(uint64(n))
	return n, err
}

// LocalAddr returns an address that also has the connection's Context, counters and Abort. It is the only part of a
// connection that gRPC shows to a handler, in the peer of its context.
func (c grpcConn) LocalAddr() net.Addr { return connAddr{c.Conn.LocalAddr(), c.servedConn} }

type connAddr struct {
	net.Addr
	*servedConn
}

// httpConn gives up on a client that stalls.
type httpConn struct {
	*servedConn
	relay *relay
}

func (c httpConn) Read(p []byte) (int, error) { return c.stream.Read(p) }

func (c httpConn) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, stallBytes) {
		if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
			return n, err
		}
		written, err := c.stream.Write(part)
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
