package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/latchkey-go/latchkey/client/internal/pipe"
	"github.com/latchkey-go/latchkey/internal/grpcbuf"
)

const (
	// A lost connection is redialed after 20 ms at first, and at least four times a second. gRPC's defaults (one second,
	// growing to two minutes) would make failover slow.
	redialDelayMin = 20 * time.Millisecond
	redialDelayMax = 250 * time.Millisecond
	// pingInterval is the shortest that gRPC permits. etcd closes connections that ping more often than every 5 s.
	pingInterval = 10 * time.Second
	// unackedTimeout closes a connection whose peer does not acknowledge data for that long (TCP_USER_TIMEOUT on Linux),
	// which detects the loss of a machine or a network.
	unackedTimeout = 2 * time.Second
	// streamOpenTimeout bounds the opening of a stream at a verified endpoint.
	streamOpenTimeout = time.Second
	// responseBytesMax bounds one response.
	responseBytesMax = 1 << 30
	// Fixed flow control windows save the pings with which gRPC would size them.
	streamWindowBytes     = 1 << 20
	connectionWindowBytes = 4 << 20
)

// Endpoint is one address and its connection, which is kept open so that failover needs no dial.
type Endpoint struct {
	name     string // as configured, or as advertised
	fallback bool   // advertised by a member, not configured
	created  time.Time
	dial     func() (*grpc.ClientConn, error)
	ctx      context.Context // of its goroutines; done when it is closed
	cancel   context.CancelFunc

	conn      atomic.Pointer[grpc.ClientConn]
	pipe      atomic.Pointer[pipe.Pipe]    // nil while there is none
	retired   atomic.Bool                  // removed from the pool, and about to be closed
	requests  atomic.Int64                 // in flight
	streams   atomic.Int64                 // open
	protected atomic.Int64                 // calls for whose sake a failed check leaves the connection open
	ledInTerm atomic.Uint64                // the term in which its member led, until it reports a newer one; or 0
	heardAt   atomic.Int64                 // nanoseconds after created
	failure   atomic.Pointer[string]       // why there is no connection; nil if there is one
	attempt   atomic.Uint32                // selects the address that is dialed next, see address.dial
	limit     atomic.Pointer[limitRefusal] // the member's last, until it responds or cannot be dialed
	warned    atomic.Bool                  // of renewals through etcd grpc-proxy
	login     login

	// generation starts at 1, and increases whenever the endpoint may have come to lead to another cluster.
	generation atomic.Uint64
	verdict    atomic.Pointer[verdict] // of the last check; never nil. Written with identity.mu held
	verifying  chan struct{}           // capacity 1: held by the caller that checks on demand
}

// newEndpoint parses the address and prepares the connection.
func newEndpoint(ctx context.Context, cfg Config, name string, fallback bool) (*Endpoint, error) {
	addr, err := parseEndpoint(name, cfg.TLS)
	if err != nil {
		return nil, fmt.Errorf("endpoint %q: %w", name, err)
	}
	ep := &Endpoint{name: name, fallback: fallback, created: time.Now(), verifying: make(chan struct{}, 1)}
	ep.login.turn = make(chan struct{}, 1)
	ep.generation.Store(1)
	ep.verdict.Store(&verdict{})
	dialer := func(ctx context.Context, _ string) (conn net.Conn, err error) {
		switch {
		case cfg.Dialer != nil:
			conn, err = cfg.Dialer(ctx, name)
		case ep.attempt.Load() == 0:
			conn, err = addr.dial(ctx, 0)
		default:
			conn, err = addr.dial(ctx, ep.attempt.Add(1)-1)
		}
		if err == nil {
			ep.generation.Add(1)
		} else {
			ep.limit.Store(nil)
		}
		return conn, err
	}
	target := "passthrough:///" + addr.target
	if addr.network == "unix" {
		target = "passthrough:///localhost"
	}
	options := append(dialOptions(cfg, addr, dialer), grpc.WithPerRPCCredentials(generationGuard{ep}))
	ep.dial = func() (*grpc.ClientConn, error) { return grpc.NewClient(target, options...) }
	conn, err := ep.dial()
	if err != nil {
		return nil, fmt.Errorf("endpoint %q: %w", name, err)
	}
	ep.conn.Store(conn)
	ep.ctx, ep.cancel = context.WithCancel(ctx)
	return ep, nil
}

func dialOptions(cfg Config, addr address, dialer func(context.Context, string) (net.Conn, error)) []grpc.DialOption {
	creds := insecure.NewCredentials()
	if addr.secure {
		creds = credentials.NewTLS(cmp.Or(cfg.TLS, &tls.Config{MinVersion: tls.VersionTLS12}).Clone())
	}
	return append([]grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(dialer),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: redialDelayMin, Multiplier: 1.6, Jitter: 0.2, MaxDelay: redialDelayMax,
			},
			MinConnectTimeout: cfg.DialTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: unackedTimeout}),
		grpc.WithInitialWindowSize(streamWindowBytes),
		grpc.WithInitialConnWindowSize(connectionWindowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(responseBytesMax), grpc.ForceCodecV2(grpcbuf.Codec{})),
		// Only the client knows which requests are safe to repeat.
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
	}, cfg.DialOptions...)
}

// Name returns the endpoint as it was configured or advertised.
func (ep *Endpoint) Name() string { return ep.name }

// IsLatchkey reports whether the server is known to be Latchkey.
func (ep *Endpoint) IsLatchkey() bool { return ep.pipe.Load() != nil || ep.current().identity != "" }

// OpenTimeout returns how long opening a stream may take, including the check of a connection that is not verified.
func (ep *Endpoint) OpenTimeout() time.Duration {
	if ep.verified() {
		return streamOpenTimeout
	}
	return 2 * streamOpenTimeout
}

// Heard records that the member has just responded.
func (ep *Endpoint) Heard() { ep.heardAt.Store(int64(time.Since(ep.created))) }

// TrackStream counts a stream as open until done is called. A silent member with an open stream gets a health check.
func (ep *Endpoint) TrackStream() (done func()) {
	ep.streams.Add(1)
	return func() { ep.streams.Add(-1) }
}

// Streams returns the number of tracked streams.
func (ep *Endpoint) Streams() int { return int(ep.streams.Load()) }

// Protect keeps failed cluster checks from replacing the connection until done is called.
func (ep *Endpoint) Protect() (done func()) {
	ep.protected.Add(1)
	return func() { ep.protected.Add(-1) }
}

// close ends the endpoint's goroutines and its connection, with everything in flight on it.
func (ep *Endpoint) close() {
	ep.cancel()
	_ = ep.conn.Load().Close()
}

// connected reports whether the endpoint is in the pool and has a connection.
func (ep *Endpoint) connected() bool {
	return !ep.retired.Load() && ep.conn.Load().GetState() == connectivity.Ready
}

// usable reports whether a caller may be given the endpoint. Callers verify a configured endpoint on demand. Only the
// monitor checks a fallback or an excluded endpoint, so that callers neither wait for it nor see its errors.
func (ep *Endpoint) usable() bool {
	return ep.connected() && ep.verdict.Load().standing != excluded && (!ep.fallback || ep.verified())
}

// current returns the verdict on the present connection, or an empty one.
func (ep *Endpoint) current() *verdict {
	if v := ep.verdict.Load(); v.generation == ep.generation.Load() {
		return v
	}
	return &noVerdict
}

// verified reports whether any request may be sent on the present connection.
func (ep *Endpoint) verified() bool { return ep.current().admits(true) }

// reset closes the connection, with everything in flight on it, and starts a new one.
func (ep *Endpoint) reset() {
	ep.ledInTerm.Store(0)
	_ = ep.reconnect().Close()
}

// reconnect starts a new connection, to the next address of the name, and returns the old one for the caller to close.
func (ep *Endpoint) reconnect() io.Closer {
	conn, err := ep.dial()
	if err != nil {
		return io.NopCloser(nil) // cannot happen: the same call succeeded in newEndpoint. The old connection stays.
	}
	ep.attempt.CompareAndSwap(0, 1)
	old := ep.conn.Swap(conn)
	ep.pipe.Store(nil)
	if ep.ctx.Err() != nil {
		_ = conn.Close() // close may have missed it
	}
	conn.Connect()
	return old
}
