package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// Defaults and bounds of Config.
const (
	defaultDialTimeout    = 2 * time.Second
	defaultRequestTimeout = 5 * time.Second
	defaultSessionTTL     = 10 * time.Second
)

// Config describes how to reach a cluster. Only Endpoints is required; a zero value selects the field's default.
type Config struct {
	// Endpoints are the members' client addresses: "host:port", "http://host:port", "https://host:port",
	// "unix:///path", or "unixs:///path" for TLS over a Unix socket. One is enough; list all of them to survive the
	// loss of a member. The limit is 64. An element may be a comma-separated list; spaces and empty entries are
	// ignored.
	Endpoints []string
	// ClusterID pins the client to one cluster: it uses no other, and does not follow a restore or a re-creation. The
	// value comes from [Client.ClusterID]. By default the client chooses the cluster that its endpoints lead to; see "One
	// cluster" in the package documentation.
	ClusterID string
	// DisableFallback restricts the client to its Endpoints. By default, when all of them fail, it falls back to the
	// URLs that the members advertise; see "Failover" in the package documentation. A client with a Dialer never falls
	// back.
	DisableFallback bool
	// Namespace is added as a prefix to every key sent, and removed from every key received. See [Client.Namespace].
	Namespace string
	// Username and Password authenticate the client if Username is set. They have no effect while the cluster has
	// authentication disabled.
	Username, Password string
	// Token returns a token obtained elsewhere, such as a JWT from an identity provider. It is called with the context
	// of each request and stream, so it must be fast, and it should return a new token before the old one expires. ""
	// sends no token. If it returns an error, the request is not sent and fails with [ErrUnauthenticated]. Token cannot
	// be combined with Username.
	Token func(ctx context.Context) (string, error)
	// TLS, if set, is used for every endpoint; [TLSFiles] builds one. Without it, an "https" endpoint uses the system's
	// roots. Unless ServerName is set, each server's certificate must match the host of its endpoint, or localhost for
	// a Unix socket.
	TLS *tls.Config
	// DialTimeout limits one connection attempt to one endpoint, including handshakes. Default 2 s.
	DialTimeout time.Duration
	// RequestTimeout limits a call whose context has no deadline. By default that limit is 5 s, and long requests
	// have none: see "Requests and waits" in the package documentation.
	RequestTimeout time.Duration
	// SessionTTL is the default TTL of the client's sessions. It is rounded up to whole seconds, and the server may
	// raise it. Default 10 s.
	SessionTTL time.Duration
	// SessionStopTime is how long a holder has to stop after its context has ended, before the next holder can start. It
	// is part of the TTL, at most two thirds of it, so a larger value shortens the outage that a session survives.
	// Default: a fifth of the session's TTL, at most 5 s. See "Stopping" in the package documentation.
	SessionStopTime time.Duration
	// Logger receives outages, lost sessions and holds, failed jobs and messages, and their recovery. A failure is logged
	// at once, and its repetitions as a count each minute. By default, warnings and errors go to the logger that is
	// [slog.Default] at that time. To log nothing, pass slog.New(slog.DiscardHandler).
	//
	// Payloads are never logged. A codec's error may quote a payload, so only the error's type is logged.
	Logger *slog.Logger
	// Hooks observe the client's sessions and every recipe that uses the client, for metrics and tracing. Unlike
	// DialOptions they do not change how requests are sent.
	Hooks hooks.Set
	// Dialer replaces the network dialer, for in-process connections and tests. It receives the endpoint as written in
	// Endpoints.
	Dialer func(ctx context.Context, endpoint string) (net.Conn, error)
	// DialOptions are added to every connection. So that interceptors see every call, setting any option makes each
	// request a separate RPC, even if the server could multiplex them on one stream.
	DialOptions []grpc.DialOption
}

// withDefaults checks the configuration and fills in what is not set.
func (cfg Config) withDefaults() (Config, error) {
	var err error
	if cfg.Endpoints, err = conn.CleanEndpoints(cfg.Endpoints); err != nil {
		return cfg, fmt.Errorf("client: Config.Endpoints %w", err)
	}
	if cfg.Token != nil && cfg.Username != "" {
		return cfg, fmt.Errorf("client: Config.Token and Config.Username are both set")
	}
	for _, d := range []struct {
		name  string
		value *time.Duration
		def   time.Duration
	}{
		{"DialTimeout", &cfg.DialTimeout, defaultDialTimeout},
		{"RequestTimeout", &cfg.RequestTimeout, defaultRequestTimeout},
		{"SessionTTL", &cfg.SessionTTL, defaultSessionTTL},
	} {
		if *d.value < 0 {
			return cfg, fmt.Errorf("client: Config.%s is negative: %v", d.name, *d.value)
		}
		if *d.value == 0 {
			*d.value = d.def
		}
		*d.value = forever.Cap(*d.value)
	}
	if err := checkStopTime(cfg.SessionStopTime, cfg.SessionTTL); err != nil {
		return cfg, fmt.Errorf("client: Config.SessionStopTime: %w", err)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(defaultHandler{})
	}
	return cfg, nil
}

// Client talks to one cluster. It is safe for concurrent use, and meant to be shared: a program needs one.
//
// A Client made by [Client.Namespace] is a view of the same client with its own prefix.
type Client struct {
	core *core  // shared by all views
	ns   string // immutable
}

// core is what all views of a client share. Every goroutine of the client is started by start and waited for by close.
type core struct {
	cfg       Config
	log       *slog.Logger // Config.Logger, limited
	detached  *slog.Logger // Config.Logger for connections and streams, which must not wait for it
	pool      *conn.Pool
	transport conn.Transport       // the pool, with the handling of a full store
	now       func() renew.Instant // the clocks of sessions
	renewer   *renew.Renewer
	watches   [2]watchMux // with and without a leader required
	own       ownSession
	markers   markers
	locals    sync.Map // see Local

	timeoutSet bool // Config.RequestTimeout is the caller's, not the default

	ctx    context.Context // done, with ErrClosed, when the client is closed; parent of the background work only
	cancel context.CancelCauseFunc

	closing    atomic.Bool
	closingCtx context.Context    // see Closing
	beginClose context.CancelFunc // ends closingCtx
	closed     chan struct{}      // closed when Close is through
	cleanups   pending            // see Cleanup

	mu        sync.Mutex       // protects stopped and unrevoked
	unrevoked map[*Session]int // counts the calls of Session.beginRevocation
	stopped   bool             // Close is waiting for wg
	wg        sync.WaitGroup
}

// New validates cfg and starts connecting in the background. It does not wait for a connection, so an unreachable
// cluster is reported by the first call. The caller must Close the client.
func New(cfg Config) (*Client, error) {
	co, err := newCore(cfg, renew.SystemClock())
	if err != nil {
		return nil, err
	}
	return &Client{core: co, ns: cfg.Namespace}, nil
}

func newCore(cfg Config, now func() renew.Instant) (*core, error) {
	timeoutSet := cfg.RequestTimeout != 0
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	co := &core{cfg: cfg, timeoutSet: timeoutSet, now: now, closed: make(chan struct{}), unrevoked: make(map[*Session]int)}
	co.log = co.logLimits().Limit(cfg.Logger)
	co.detached = loglimit.Detach(cfg.Logger, co.start)
	co.ctx, co.cancel = context.WithCancelCause(context.Background())
	co.closingCtx, co.beginClose = context.WithCancel(co.ctx)
	co.renewer = renew.New(renew.Config{Cluster: renewCluster{co}, Now: now, Context: co.ctx, Go: co.start})
	co.watches = [2]watchMux{newWatchMux(co, true), newWatchMux(co, false)}
	co.own.init()
	if co.pool, err = newPool(co); err != nil {
		co.cancel(err)
		return nil, fmt.Errorf("client: %w", err)
	}
	co.transport = quotaTransport{co.pool, co.pool}
	return co, nil
}

// start runs f on a goroutine that close waits for, unless the client is closed. f must end when co.ctx does.
func (co *core) start(f func()) bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.stopped {
		return false
	}
	co.wg.Go(f)
	return true
}

// Namespace returns a view of the client that adds prefix to the keys in requests, ranges, compares and transactions,
// and removes it from the keys in results and events. Namespaces nest. They do not apply to leases and sessions.
// Closing a view closes the whole client, and logs a warning if that ends holds in other namespaces.
func (c *Client) Namespace(prefix string) *Client { return &Client{core: c.core, ns: c.ns + prefix} }

// Prefix returns the view's namespace, or "" if it has none.
func (c *Client) Prefix() string { return c.ns }

// Endpoints returns the endpoints of the client, as configured.
func (c *Client) Endpoints() []string { return c.core.pool.Endpoints() }

// SetEndpoints replaces the endpoints of the client and all its views; they are given as in Config.Endpoints. Sessions
// and watches move to the new ones, and requests in flight at a removed one get a second to finish. The client
// forgets the URLs that the old members advertised. If no endpoint is kept and the new ones lead to another cluster, it
// moves there as after a restore, see [ErrClusterChanged]. After an error nothing has changed.
func (c *Client) SetEndpoints(endpoints ...string) error {
	if c.core.ctx.Err() != nil {
		return &Error{Op: "set endpoints", Kind: ErrClosed}
	}
	names, err := conn.CleanEndpoints(endpoints)
	if err != nil {
		return fmt.Errorf("client: the list of endpoints %w", err)
	}
	if err := c.core.pool.SetEndpoints(names); err != nil {
		return fmt.Errorf("client: %w", err)
	}
	return nil
}
