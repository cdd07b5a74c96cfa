// Package gateway is a stateless TCP proxy in front of a cluster, so that programs need one address.
//
//	client ──▶ listener ──▶ a ready member, in turn
//	                ▲
//	             monitor: GET /readyz of every member, once per interval
//
// Bytes pass unchanged, so TLS and authentication are between the client and the member. A new connection goes to a ready
// member, or to any that accepts it if none is ready. Connections to a member are closed when it has failed two rounds of
// probes in a row that another member passed: its clients reconnect and reach a member that works. A member that is
// only at a connection limit keeps its connections.
package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// Defaults of Config.
const (
	DefaultProbeInterval   = time.Second
	DefaultDialTimeout     = time.Second
	DefaultRefreshInterval = 30 * time.Second
)

// acceptBackoff paces a listener that fails, as when the process has run out of file descriptors.
var acceptBackoff = backoff.Policy{Min: 5 * time.Millisecond, Max: time.Second}

// Config configures a Gateway. Endpoints or Discover is required.
type Config struct {
	// Endpoints are the members' client addresses: host:port, or a URL of the scheme http, https, unix or unixs.
	Endpoints []string
	// Discover, if set, returns the current endpoints. It is called every RefreshInterval, and before every round of probes
	// while no member is ready. After an error or an empty result the known endpoints stay.
	Discover        func(context.Context) ([]string, error)
	RefreshInterval time.Duration
	// ProbeInterval is the pause between two rounds of probes.
	ProbeInterval time.Duration
	// DialTimeout limits connecting to a member. A probe, which waits for a commit, may take twice as long.
	DialTimeout time.Duration
	// TLS is for probes of members that use TLS. If it verifies certificates, a member gets connections only after its
	// certificate has passed. Default: none is verified, since the clients do that themselves.
	TLS *tls.Config
	// Logger defaults to none.
	Logger *slog.Logger
}

// Gateway forwards connections to the members of a cluster.
type Gateway struct {
	cfg       Config
	listeners []net.Listener
	members   pool
}

// New returns a gateway for the listeners, which Run closes. It rejects an endpoint that is malformed or is one of the
// listeners.
func New(ctx context.Context, cfg Config, listeners ...net.Listener) (*Gateway, error) {
	cfg.RefreshInterval = cmp.Or(cfg.RefreshInterval, DefaultRefreshInterval)
	cfg.ProbeInterval = cmp.Or(cfg.ProbeInterval, DefaultProbeInterval)
	cfg.DialTimeout = cmp.Or(cfg.DialTimeout, DefaultDialTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.TLS = cmp.Or(cfg.TLS, &tls.Config{InsecureSkipVerify: true})
	if len(cfg.Endpoints) == 0 && cfg.Discover == nil {
		return nil, errors.New("no endpoints")
	}
	g := &Gateway{cfg: cfg, listeners: listeners}
	endpoints, err := g.parse(ctx, cfg.Endpoints)
	if err != nil {
		return nil, err
	}
	g.members.set(endpoints)
	return g, nil
}

// parse returns the usable endpoints, and why the others are not.
func (g *Gateway) parse(ctx context.Context, raw []string) (usable []endpoint, bad error) {
	for _, text := range raw {
		e, err := parseEndpoint(text)
		if err == nil && e.isOneOf(ctx, g.listeners, g.cfg.DialTimeout) {
			err = fmt.Errorf("endpoint %q is the gateway's own address", text)
		}
		if err != nil {
			bad = cmp.Or(bad, err)
			continue
		}
		usable = append(usable, e)
	}
	return usable, bad
}

// Run serves until ctx ends, and returns when all connections are closed. It calls ready after the first round of probes.
func (g *Gateway) Run(ctx context.Context, ready func()) {
	var wg sync.WaitGroup
	defer wg.Wait()
	m := monitor{cfg: g.cfg, members: &g.members, parse: g.parse}
	m.round(ctx)
	for _, l := range g.listeners {
		wg.Go(func() { g.accept(ctx, l, &wg) })
	}
	ready()
	for backoff.Sleep(ctx, g.cfg.ProbeInterval) {
		m.round(ctx)
	}
	for _, l := range g.listeners {
		_ = l.Close()
	}
}

func (g *Gateway) accept(ctx context.Context, l net.Listener, wg *sync.WaitGroup) {
	for failures := 0; ; {
		client, err := l.Accept()
		switch {
		case err == nil:
			failures = 0
			wg.Go(func() { g.forward(ctx, client) })
		case errors.Is(err, net.ErrClosed):
			return
		default:
			if failures == 0 {
				g.cfg.Logger.Warn("cannot accept connections", "err", err)
			}
			acceptBackoff.Wait(ctx, failures)
			failures++
		}
	}
}

// forward connects a client to the first member that accepts, and closes the client if there is none.
func (g *Gateway) forward(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	dialer := net.Dialer{Timeout: g.cfg.DialTimeout}
	for _, c := range g.members.candidates() {
		if member, err := dialer.DialContext(ctx, c.network, c.address); err == nil {
			splice(ctx, c.lifetime, client, member)
			return
		}
	}
}

// splice copies both ways until both have ended or either context does, and closes the connections.
func splice(ctx, lifetime context.Context, a, b net.Conn) {
	closeBoth := func() { _, _ = a.Close(), b.Close() }
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	defer context.AfterFunc(lifetime, closeBoth)()
	pass := func(to, from net.Conn) {
		_, err := io.Copy(to, from)
		if half, ok := to.(interface{ CloseWrite() error }); !ok || err != nil || half.CloseWrite() != nil {
			closeBoth()
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { pass(a, b) })
	pass(b, a)
	wg.Wait()
}
