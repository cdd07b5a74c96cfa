package server

import (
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
	"github.com/latchkey-go/latchkey/server/internal/secure"
)

// safety is how the member's connections are secured and bounded.
type safety struct {
	clients, members *secure.Policy // nil: there is no certificate
	gate             *listener.Gate // of clients
	monitors         *listener.Gate // of those who only measure: a crowd of clients does not keep them out
}

// Beginnings of the names of settings, for errors.
const (
	flagsOfClients = ""
	flagsOfMembers = "peer-"
)

// settings translates t. dir is where certificates are made, for the URLs.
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
	s := c.ClientTLS.settings(flagsOfClients, filepath.Join(c.DataDir, "fixtures", "client"), slices.Concat(c.ListenClientURLs, c.AdvertiseClientURLs))
	s.Protocols = []string{"h2", "http/1.1"}
	return s
}

func (c Config) peerSecurity() secure.Settings {
	return c.PeerTLS.settings(flagsOfMembers, filepath.Join(c.DataDir, "fixtures", "peer"), slices.Concat(c.ListenPeerURLs, c.AdvertisePeerURLs))
}

// clientURLs and peerURLs are all that the settings of TLS are for.
func (c Config) clientURLs() []string {
	return slices.Concat(c.ListenClientURLs, c.Web.ListenClientHTTPURLs, c.Web.ListenMetricsURLs)
}

func (c Config) peerURLs() []string { return slices.Concat(c.ListenPeerURLs, c.AdvertisePeerURLs) }

// checkSafety reports what contradicts itself in the settings of TLS. It reads
// no file.
func (c Config) checkSafety() error {
	for _, each := range []struct {
		list     string
		urls     []string
		settings secure.Settings
		auto     string
	}{
		{"listen-client-urls", c.ListenClientURLs, c.clientSecurity(), "auto-tls"},
		{"listen-client-http-urls", c.Web.ListenClientHTTPURLs, c.clientSecurity(), "auto-tls"},
		{"listen-metrics-urls", c.Web.ListenMetricsURLs, c.clientSecurity(), "auto-tls"},
		{"listen-peer-urls", c.ListenPeerURLs, c.peerSecurity(), "peer-auto-tls"},
	} {
		s := each.settings
		if i := slices.IndexFunc(each.urls, endpoint.IsSecure); i >= 0 && !s.Configured() {
			return fmt.Errorf("%s: %s needs a certificate: set %scert-file and %skey-file, or %s", each.list, each.urls[i], s.Flag, s.Flag, each.auto)
		}
	}
	for _, each := range []struct {
		urls     []string
		settings secure.Settings
	}{{c.clientURLs(), c.clientSecurity()}, {c.peerURLs(), c.peerSecurity()}} {
		if slices.ContainsFunc(each.urls, endpoint.IsSecure) && each.settings.Configured() {
			if err := each.settings.Check(); err != nil {
				return err
			}
		}
	}
	if c.ClientTLS.SelfSignedYears < 0 || c.PeerTLS.SelfSignedYears < 0 {
		return errors.New("self-signed-cert-validity must not be negative")
	}
	return c.Limits.check()
}

// secureIt reads certificates, or makes them, where there are URLs for them.
func (s *Server) secureIt() error {
	s.safety.gate, s.safety.monitors = s.newGate(), s.newMonitorsGate()
	for _, each := range []struct {
		urls     []string
		settings secure.Settings
		policy   **secure.Policy
	}{
		{s.cfg.clientURLs(), s.cfg.clientSecurity(), &s.safety.clients},
		{s.cfg.peerURLs(), s.cfg.peerSecurity(), &s.safety.members},
	} {
		settings := each.settings
		if !settings.Configured() {
			continue
		}
		if settings.CertFile != "" && settings.Auto.Dir != "" {
			s.log.Warn("a certificate is given: no other one is made", "ignored", settings.Flag+"auto-tls")
		}
		settings.Logger = s.log
		if !slices.ContainsFunc(each.urls, endpoint.IsSecure) {
			if settings.Flag == flagsOfMembers {
				s.secureDialing(settings)
			}
			continue
		}
		for _, u := range each.urls {
			if !endpoint.IsSecure(u) {
				s.log.Warn("the URL is not for TLS: its connections do not use the certificate, and are not asked for one", "url", u)
			}
		}
		p, err := secure.New(settings)
		if err != nil {
			return err
		}
		*each.policy = p
	}
	return nil
}

// secureDialing lets a member that listens without TLS connect to members that have switched to it. The member may never
// need the certificate, so one that cannot be used does not stop it.
func (s *Server) secureDialing(settings secure.Settings) {
	p, err := secure.New(settings)
	if err != nil {
		s.log.Warn("cannot connect to members that use TLS", "err", err)
		return
	}
	s.safety.members = p
}

// guard puts TLS and the bounds of connections over listeners for clients that
// were opened for the distinct ones of urls. It takes them over.
func (s *Server) guard(g *listener.Gate, open []net.Listener, urls []string) {
	each := endpoint.Distinct(urls)
	for i, l := range open {
		u := each[min(i, len(each)-1)]
		switch {
		case s.safety.clients == nil:
			open[i] = g.Listen(l, listener.Plain, nil)
		case slices.ContainsFunc(urls, func(v string) bool { return endpoint.Shared(u, v) }):
			open[i] = g.Listen(l, listener.Both, s.safety.clients.Server())
		case endpoint.IsSecure(u):
			open[i] = g.Listen(l, listener.Secure, s.safety.clients.Server())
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

// peerSecure puts TLS over the connections of members.
func (s *Server) peerSecure() peer.Secure {
	p := s.safety.members
	if p == nil {
		return peer.Secure{}
	}
	hooks := peer.Secure{Client: dialTLS(p)}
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
