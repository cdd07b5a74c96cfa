package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const (
	// A lost connection is tried again after 20 ms at first, and four times a second at the least: gRPC's own defaults
	// (one second, growing to two minutes) are what makes failover slow in other clients.
	redialDelayMin = 20 * time.Millisecond
	redialDelayMax = 250 * time.Millisecond
	// pingInterval is the shortest that gRPC permits; etcd's servers punish less than 5 s.
	pingInterval = 10 * time.Second
	// unackedTimeout closes a connection whose peer does not acknowledge data for that long (TCP_USER_TIMEOUT on
	// Linux), which is how the loss of a machine or a network shows.
	unackedTimeout = 2 * time.Second
	// A member from which nothing was heard for requestSilence with a request in flight, or for streamSilence with a
	// stream open, is asked for its health, and given up when that has no answer after probeTimeout: this is how a
	// process that hangs shows. It is looked at once in a probeInterval.
	requestSilence = time.Second
	streamSilence  = 2 * time.Second
	probeInterval  = time.Second
	probeTimeout   = time.Second
	// linkOpenTimeout bounds the opening of a stream at a connected endpoint.
	linkOpenTimeout = time.Second
	// drainTimeout is how long requests in flight may go on at an endpoint that was removed.
	drainTimeout = time.Second
	// responseBytesMax bounds one answer of a server.
	responseBytesMax = 1 << 30
	// Fixed windows of flow control spare gRPC the pings with which it would measure what they should be.
	streamWindowBytes     = 1 << 20
	connectionWindowBytes = 4 << 20
)

// endpoint is one address of the cluster and its connection, which is kept up all the time: switching to another member
// then costs nothing.
type endpoint struct {
	name     string // as in Config.Endpoints, or as advertised
	fallback bool   // advertised by a member, not configured
	dial     func() (*grpc.ClientConn, error)
	ctx      context.Context // of its goroutines; done when it is closed
	cancel   context.CancelFunc

	conn      atomic.Pointer[grpc.ClientConn]
	retired   atomic.Bool            // removed from the pool, and about to be closed
	requests  atomic.Int64           // in flight
	streams   atomic.Int64           // open
	snapshots atomic.Int64           // being received
	pipe      atomic.Pointer[pipe]   // nil while there is none
	led       atomic.Uint64          // the guide's: the term in which it led, until it has told a newer one; or 0
	heardAt   atomic.Int64           // monotonic nanoseconds of the client's clock
	failure   atomic.Pointer[string] // why there is no connection; nil when there is
	turn      atomic.Uint32          // which address of the name is dialed next, see address.dial

	// The connection may lead to another cluster than before while these differ, see identity.
	dials, verifiedDials atomic.Uint64
	verifying            chan struct{} // capacity 1: held by the caller that verifies
}

// newEndpoint parses the address and prepares the connection.
func newEndpoint(co *core, name string, fallback bool) (*endpoint, error) {
	cfg := co.cfg
	addr, err := parseEndpoint(name, cfg.TLS)
	if err != nil {
		return nil, fmt.Errorf("client: endpoint %q: %w", name, err)
	}
	ep := &endpoint{name: name, fallback: fallback, verifying: make(chan struct{}, 1)}
	dialer := func(ctx context.Context, _ string) (net.Conn, error) {
		if fallback || co.seen.Load() != 0 { // otherwise there is no history to compare with
			ep.dials.Add(1)
		}
		if cfg.Dialer != nil {
			return cfg.Dialer(ctx, name)
		}
		if ep.turn.Load() == 0 {
			return addr.dial(ctx, 0)
		}
		return addr.dial(ctx, ep.turn.Add(1)-1)
	}
	target := "passthrough:///" + addr.target
	if addr.network == "unix" {
		target = "passthrough:///localhost"
	}
	options := dialOptions(cfg, addr, dialer)
	ep.dial = func() (*grpc.ClientConn, error) { return grpc.NewClient(target, options...) }
	conn, err := ep.dial()
	if err != nil {
		return nil, fmt.Errorf("client: endpoint %q: %w", name, err)
	}
	ep.conn.Store(conn)
	ep.ctx, ep.cancel = context.WithCancel(co.ctx)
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
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(responseBytesMax)),
		// No policy from outside may repeat a request: only the client knows which ones may be.
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
	}, cfg.DialOptions...)
}

// close ends the endpoint's goroutines and its connection, with everything in flight on it.
func (ep *endpoint) close() {
	ep.cancel()
	_ = ep.conn.Load().Close()
}

// ready says that the endpoint may be used and its connection stands, as far as is known.
func (ep *endpoint) ready() bool {
	return !ep.retired.Load() && ep.conn.Load().GetState() == connectivity.Ready
}

// verified says that the connection is known to lead to the cluster that the client has been using.
func (ep *endpoint) verified() bool { return ep.dials.Load() == ep.verifiedDials.Load() }

// openTimeout limits the opening of a stream, which includes the check of a connection that is not verified.
func (ep *endpoint) openTimeout() time.Duration {
	if ep.verified() {
		return linkOpenTimeout
	}
	return 2 * linkOpenTimeout
}

// heard notes a sign of life.
func (ep *endpoint) heard(now instant) { ep.heardAt.Store(int64(now.mono)) }

// explain finds out why there is no connection: gRPC tells it only to a request that fails.
func (ep *endpoint) explain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if err := ep.checkHealth(ctx); err != nil {
		why := plainFailure(status.Convert(err).Message())
		ep.failure.Store(&why)
	}
}

// prefaceHint explains a connection that was accepted by something other than a gRPC server.
const prefaceHint = " (not a gRPC response: check that this is the client port, not the peer port, and that both sides agree on TLS)"

// plainFailure takes what gRPC wraps around the reason off it.
func plainFailure(message string) string {
	if quoted, ok := strings.CutPrefix(message, "connection error: desc = "); ok {
		if plain, err := strconv.Unquote(quoted); err == nil {
			message = plain
		}
	}
	message = strings.TrimPrefix(message, "transport: ")
	if strings.Contains(message, "server preface") {
		message += prefaceHint
	}
	return strings.TrimPrefix(message, "Error while dialing: ")
}

// hangs asks whether the member still answers, if there is reason to doubt it.
func (ep *endpoint) hangs(ctx context.Context, now instant) bool {
	silent := now.mono - time.Duration(ep.heardAt.Load())
	asked := ep.requests.Load() > 0 && silent >= requestSilence
	waiting := ep.streams.Load() > 0 && silent >= streamSilence
	if !asked && !waiting {
		return false
	}
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := ep.checkHealth(probe)
	if ctx.Err() != nil {
		return false
	}
	if probe.Err() != nil || status.Code(err) == codes.DeadlineExceeded {
		return true
	}
	ep.heard(now) // any answer is a sign of life, also an error
	return false
}

func (ep *endpoint) checkHealth(ctx context.Context) error {
	_, err := healthpb.NewHealthClient(ep.conn.Load()).Check(ctx, &healthpb.HealthCheckRequest{})
	return err
}

// reset gives up the connection, with everything in flight on it, and starts a new one.
func (ep *endpoint) reset() {
	ep.led.Store(0) // what is in flight is not in doubt any more
	_ = ep.reconnect().Close()
}

// reconnect starts a new connection, to the next address of the name, and returns the old one for the caller to close.
func (ep *endpoint) reconnect() io.Closer {
	conn, err := ep.dial()
	if err != nil {
		return io.NopCloser(nil) // cannot happen: the same call succeeded in newEndpoint. The old connection stays.
	}
	ep.turn.CompareAndSwap(0, 1)
	old := ep.conn.Swap(conn)
	ep.pipe.Store(nil)
	if ep.ctx.Err() != nil {
		_ = conn.Close() // close may have missed it
	}
	conn.Connect()
	return old
}
