package server

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math"
	"net"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/secure"
)

// security holds the TLS policies and the connection limits.
type security struct {
	clients, members *secure.Policy // nil without a certificate
	gate             *listener.Gate // of clients
	monitors         *listener.Gate // of the metrics listeners, so that many clients cannot lock monitoring out
}

// loadSecurity creates the connection limits, and reads or generates the certificates that are needed.
func (s *server) loadSecurity() (err error) {
	s.security.gate = s.newGate()
	s.security.monitors = listener.New(listener.Bounds{
		Connections: monitorsMax, Origin: "on --listen-metrics-urls", HandshakeTimeout: s.cfg.Limits.HandshakeTimeout,
	}, s.log)
	if urls := s.cfg.clientURLs(); slices.ContainsFunc(urls, endpoint.IsSecure) {
		if s.security.clients, err = s.loadPolicy(s.cfg.clientSecurity(), urls); err != nil {
			return err
		}
	}
	if urls := s.cfg.peerURLs(); slices.ContainsFunc(urls, endpoint.IsSecure) {
		s.security.members, err = s.loadPolicy(s.cfg.peerSecurity(), urls)
		return err
	}
	// A member that listens without TLS still connects to members that have switched to it. It may never need the
	// certificate, so an unusable one does not stop it.
	if s.security.members, err = s.loadPolicy(s.cfg.peerSecurity(), nil); err != nil {
		s.log.Warn("cannot connect to members that use TLS", "err", err)
	}
	return nil
}

// newGate creates the limits of client connections. It stays below the limit of open files, because a member that runs
// out of file descriptors cannot write its WAL.
func (s *server) newGate() *listener.Gate {
	l := s.cfg.Limits
	connections, origin := l.Connections, "--max-connections"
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
		s.log.Log(context.Background(), level, "accepting fewer client connections than configured: raise the limit of open files (ulimit -n)",
			"configured", l.Connections, "accepted", connections, "open files", files)
	}
	return listener.New(listener.Bounds{
		Connections: connections, Origin: origin, PerHost: l.ConnectionsPerHost, HandshakeTimeout: l.HandshakeTimeout,
		Overflow: overflow,
		HasUsers: func() bool { return s.api.budget.HasUsers() }, // the budget exists once connections are accepted
	}, s.log)
}

// fitFiles divides a limit of open files between up to wanted connections and the gate's overflow.
func fitFiles(wanted, files int) (connections, overflow int) {
	available := max(files-reservedFiles, 1) + overflowMin
	overflow = min(max(available-wanted, files/overflowDivisor, overflowMin), listener.DefaultOverflow)
	return min(wanted, available-overflow), overflow
}

// loadPolicy returns nil if no certificate is configured. It warns about those of urls that do not use TLS.
func (s *server) loadPolicy(settings secure.Settings, urls []string) (*secure.Policy, error) {
	if !settings.Configured() {
		return nil, nil
	}
	if settings.CertFile != "" && settings.Auto.Dir != "" {
		s.log.Warn("a certificate is configured, so none is generated", "ignored", settings.Flag+"auto-tls")
	}
	for _, u := range urls {
		if !endpoint.IsSecure(u) {
			s.log.Warn("the URL does not use TLS: its connections are neither encrypted nor asked for a certificate", "url", u)
		}
	}
	settings.Logger = s.log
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

// guard adds TLS and connection limits to the listeners that were opened for the distinct ones of urls.
func (s *server) guard(g *listener.Gate, open []net.Listener, urls []string) {
	each := endpoint.Distinct(urls)
	for i, l := range open {
		switch u := each[min(i, len(each)-1)]; {
		case slices.ContainsFunc(urls, func(v string) bool { return endpoint.Shared(u, v) }):
			open[i] = g.Listen(l, listener.Both, s.security.clients.Server())
		case endpoint.IsSecure(u):
			open[i] = g.Listen(l, listener.Secure, s.security.clients.Server())
		default:
			open[i] = g.Listen(l, listener.Plain, nil)
		}
	}
}

// peerTLS returns the TLS handshakes for peer connections.
func (s *server) peerTLS() peer.Network {
	p := s.security.members
	if p == nil {
		return peer.Network{}
	}
	hooks := peer.Network{Client: dialTLS(p)}
	if !slices.ContainsFunc(s.cfg.ListenPeerURLs, endpoint.IsSecure) {
		return hooks
	}
	conf := p.Server()
	hooks.Server = func(ctx context.Context, c net.Conn) (net.Conn, error) {
		t := tls.Server(c, conf)
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		shown := t.ConnectionState().PeerCertificates
		if len(shown) == 0 || s.cfg.PeerTLS.SkipClientSANVerification || c.LocalAddr().Network() == "unix" {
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
