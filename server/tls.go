package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"slices"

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

// settings converts t. flag is the prefix of its flags; Auto generates a certificate for urls in dir.
func (t TLS) settings(flag, dir string, urls []string) secure.Settings {
	s := secure.Settings{
		Flag: flag, CertFile: t.CertFile, KeyFile: t.KeyFile, ClientCertFile: t.ClientCertFile, ClientKeyFile: t.ClientKeyFile,
		TrustedCAFile: t.TrustedCAFile, CRLFile: t.CRLFile, ClientCertAuth: t.ClientCertAuth,
		AllowedCN: t.AllowedCN, AllowedHostnames: t.AllowedHostnames, AllowedURIs: t.AllowedURIs,
		MinVersion: t.MinVersion, MaxVersion: t.MaxVersion, CipherSuites: t.CipherSuites,
	}
	if t.Auto {
		s.Auto = secure.Auto{Dir: dir, Hosts: hostsOf(urls), Years: t.SelfSignedYears}
	}
	return s
}

func hostsOf(urls []string) []string {
	var hosts []string
	for _, raw := range urls {
		if u, err := url.Parse(raw); err == nil && u.Hostname() != "" && !slices.Contains(hosts, u.Hostname()) {
			hosts = append(hosts, u.Hostname())
		}
	}
	return hosts
}

func (c Config) clientSecurity() secure.Settings {
	s := c.ClientTLS.settings("", filepath.Join(c.DataDir, "fixtures", "client"), slices.Concat(c.ListenClientURLs, c.AdvertiseClientURLs))
	s.Protocols = []string{"h2", "http/1.1"}
	return s
}

func (c Config) peerSecurity() secure.Settings {
	return c.PeerTLS.settings("peer-", filepath.Join(c.DataDir, "fixtures", "peer"), slices.Concat(c.ListenPeerURLs, c.AdvertisePeerURLs))
}

// clientURLs and peerURLs are the URLs that ClientTLS and PeerTLS apply to.
func (c Config) clientURLs() []string {
	return slices.Concat(c.ListenClientURLs, c.Web.ListenClientHTTPURLs, c.Web.ListenMetricsURLs)
}

func (c Config) peerURLs() []string { return slices.Concat(c.ListenPeerURLs, c.AdvertisePeerURLs) }

// validateTLS reports inconsistent TLS settings. It reads no file.
func (c Config) validateTLS() error {
	for _, each := range []struct {
		list     string
		urls     []string
		settings secure.Settings
	}{
		{"listen-client-urls", c.ListenClientURLs, c.clientSecurity()},
		{"listen-client-http-urls", c.Web.ListenClientHTTPURLs, c.clientSecurity()},
		{"listen-metrics-urls", c.Web.ListenMetricsURLs, c.clientSecurity()},
		{"listen-peer-urls", c.ListenPeerURLs, c.peerSecurity()},
	} {
		s, i := each.settings, slices.IndexFunc(each.urls, endpoint.IsSecure)
		if i >= 0 && !s.Configured() {
			return fmt.Errorf("%s: %s needs a certificate: set %[3]scert-file and %[3]skey-file, or %[3]sauto-tls", each.list, each.urls[i], s.Flag)
		}
	}
	if c.ClientTLS.SelfSignedYears < 0 || c.PeerTLS.SelfSignedYears < 0 {
		return errors.New("self-signed-cert-validity must not be negative")
	}
	check := func(s secure.Settings, urls []string) error {
		if !s.Configured() || !slices.ContainsFunc(urls, endpoint.IsSecure) {
			return nil
		}
		return s.Check()
	}
	return cmp.Or(check(c.clientSecurity(), c.clientURLs()), check(c.peerSecurity(), c.peerURLs()))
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

// dialTLS returns the client's side of the TLS handshake with a member.
func dialTLS(p *secure.Policy) func(context.Context, net.Conn, string) (net.Conn, error) {
	return func(ctx context.Context, c net.Conn, name string) (net.Conn, error) {
		t := tls.Client(c, p.Client(name))
		return t, t.HandshakeContext(ctx)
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
