package server

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math"
	"net"
	"slices"

	"github.com/latchkey-go/latchkey/internal/secure"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

const (
	// reservedFiles is how many file descriptors are kept for the WAL, the checkpoint, peers and listeners.
	reservedFiles = 256
	// Of a low limit of open files, the gate's overflow gets one in overflowDivisor. reservedFiles includes overflowMin.
	overflowDivisor = 32
	overflowMin     = 32
	// monitorsMax limits the connections of the metrics listeners.
	monitorsMax = 128
)

// security holds the TLS policies and the connection limits. It is immutable.
type security struct {
	clients, members *secure.Policy // nil without a certificate
	gate             *listener.Gate // of clients
	monitors         *listener.Gate // of the metrics listeners, so that many clients cannot lock monitoring out
}

// loadSecurity creates the connection limits, and reads or generates the certificates that are needed. hasUsers is
// called only once connections are accepted.
func loadSecurity(cfg Config, hasUsers func() bool, log *slog.Logger) (*security, error) {
	s := &security{gate: newGate(cfg.Limits, hasUsers, log)}
	s.monitors = listener.New(listener.Bounds{
		Connections: monitorsMax, Origin: "on --listen-metrics-urls", HandshakeTimeout: cfg.Limits.HandshakeTimeout,
	}, log)
	var err error
	if urls := cfg.clientURLs(); slices.ContainsFunc(urls, endpoint.IsSecure) {
		s.clients, err = loadPolicy(cfg.clientSecurity(), urls, log)
		if err != nil {
			return nil, err
		}
	}
	if urls := cfg.peerURLs(); slices.ContainsFunc(urls, endpoint.IsSecure) {
		s.members, err = loadPolicy(cfg.peerSecurity(), urls, log)
		if err != nil {
			return nil, err
		}
		return s, nil
	}
	// A member that listens without TLS still connects to members that have switched to it. It may never need the
	// certificate, so an unusable one does not stop it.
	s.members, err = loadPolicy(cfg.peerSecurity(), nil, log)
	if err != nil {
		log.Warn("cannot connect to members that use TLS", "err", err)
	}
	return s, nil
}

// newGate creates the limits of client connections. It stays below the limit of open files, because a member that runs
// out of file descriptors cannot write its WAL.
func newGate(l Limits, hasUsers func() bool, log *slog.Logger) *listener.Gate {
	connections := l.Connections
	origin := "--max-connections"
	overflow := listener.DefaultOverflow
	files, limited := disk.OpenFilesLimit()
	if limited {
		connections, overflow = fitFiles(l.Connections, int(min(files, math.MaxInt32)))
	}
	if connections < l.Connections {
		origin = "--max-connections, lowered to fit ulimit -n"
		level := slog.LevelWarn
		if l.Connections == listener.DefaultConnections { // the user did not set the limit
			level = slog.LevelDebug
		}
		log.Log(context.Background(), level, "accepting fewer client connections than configured: raise the limit of open files (ulimit -n)",
			"configured", l.Connections, "accepted", connections, "open files", files)
	}
	return listener.New(listener.Bounds{
		Connections: connections, Origin: origin, PerHost: l.ConnectionsPerHost, HandshakeTimeout: l.HandshakeTimeout,
		Overflow: overflow,
		HasUsers: hasUsers,
	}, log)
}

// fitFiles divides a limit of open files between up to wanted connections and the gate's overflow.
func fitFiles(wanted, files int) (connections, overflow int) {
	available := max(files-reservedFiles, 1) + overflowMin
	overflow = min(max(available-wanted, files/overflowDivisor, overflowMin), listener.DefaultOverflow)
	return min(wanted, available-overflow), overflow
}

// loadPolicy returns nil if no certificate is configured. It warns about those of urls that do not use TLS.
func loadPolicy(settings secure.Settings, urls []string, log *slog.Logger) (*secure.Policy, error) {
	if !settings.Configured() {
		return nil, nil
	}
	if settings.CertFile != "" && settings.Auto.Dir != "" {
		log.Warn("a certificate is configured, so none is generated", "ignored", settings.Flag+"auto-tls")
	}
	for _, u := range urls {
		if !endpoint.IsSecure(u) {
			log.Warn("the URL does not use TLS: its connections are neither encrypted nor asked for a certificate", "url", u)
		}
	}
	settings.Logger = log
	return secure.New(settings)
}

// expiries returns when the certificates in force expire. The names of their uses are part of the API.
func (s *security) expiries() (list []rpc.CertificateExpiry) {
	add := func(side string, p *secure.Policy) {
		if p == nil {
			return
		}
		e := p.Expiry()
		list = append(list, rpc.CertificateExpiry{Use: side, At: e.Certificate},
			rpc.CertificateExpiry{Use: side + "-outgoing", At: e.ClientCertificate}, rpc.CertificateExpiry{Use: side + "-ca", At: e.CA})
	}
	add("clients", s.clients)
	add("members", s.members)
	return slices.DeleteFunc(list, func(c rpc.CertificateExpiry) bool { return c.At.IsZero() })
}

// protect adds TLS and connection limits to all listeners but the peers'.
func (s *security) protect(l listeners, cfg Config) {
	s.wrap(s.gate, l.client, cfg.ListenClientURLs)
	s.wrap(s.gate, l.http, cfg.Web.ListenClientHTTPURLs)
	s.wrap(s.monitors, l.metrics, cfg.Web.ListenMetricsURLs)
}

// wrap replaces the listeners that were opened for the distinct ones of urls.
func (s *security) wrap(g *listener.Gate, open []net.Listener, urls []string) {
	each := endpoint.Distinct(urls)
	for i, l := range open {
		switch u := each[min(i, len(each)-1)]; {
		case slices.ContainsFunc(urls, func(v string) bool { return endpoint.Shared(u, v) }):
			open[i] = g.Listen(l, listener.Both, s.clients.Server())
		case endpoint.IsSecure(u):
			open[i] = g.Listen(l, listener.Secure, s.clients.Server())
		default:
			open[i] = g.Listen(l, listener.Plain, nil)
		}
	}
}

// peerTLS returns the TLS handshakes for peer connections.
func (s *security) peerTLS(cfg Config) peer.Network {
	p := s.members
	if p == nil {
		return peer.Network{}
	}
	hooks := peer.Network{Client: dialTLS(p)}
	if !slices.ContainsFunc(cfg.ListenPeerURLs, endpoint.IsSecure) {
		return hooks
	}
	conf := p.Server()
	hooks.Server = func(ctx context.Context, c net.Conn) (net.Conn, error) {
		t := tls.Server(c, conf)
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		shown := t.ConnectionState().PeerCertificates
		if len(shown) == 0 || cfg.PeerTLS.SkipClientSANVerification || c.LocalAddr().Network() == "unix" {
			return t, nil
		}
		return t, secure.CheckAddress(ctx, net.DefaultResolver, shown[0], c.RemoteAddr().String())
	}
	return hooks
}

// dialTLS returns the client's side of the TLS handshake with a member.
func dialTLS(p *secure.Policy) func(context.Context, net.Conn, string) (net.Conn, error) {
	return func(ctx context.Context, c net.Conn, name string) (net.Conn, error) {
		t := tls.Client(c, p.Client(name))
		return t, t.HandshakeContext(ctx)
	}
}
