package server

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	"github.com/latchkey-go/latchkey/internal/secure"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
)

// TLS says how connections of one kind, of clients or of members, are secured.
// Its zero value is no TLS. Certificate, key, CA and revocation list are read
// again when their files change, without a restart.
//
// A PEM file may have byte order marks, CRLF, text between blocks, and blocks of other kinds. A member logs a warning about
// a damaged block, once for each content of the file, and uses the other blocks. It refuses a file with a damaged
// revocation list, and a TrustedCAFile with a certificate that is valid base64 but cannot be parsed.
//
// Every certificate that the peers' CA has signed is accepted as a member's, unless AllowedCN, AllowedHostnames or
// AllowedURIs limits them. A member warns at its start if authentication is enabled and every client's certificate would
// be accepted as a member's.
type TLS struct {
	// CertFile and KeyFile are this member's certificate chain and key, as PEM.
	CertFile, KeyFile string
	// ClientCertFile and ClientKeyFile are what the member presents on outgoing
	// connections. Default: CertFile and KeyFile.
	ClientCertFile, ClientKeyFile string
	// TrustedCAFile holds the authorities whose certificates are accepted.
	TrustedCAFile string
	// ClientCertAuth requires and verifies a certificate on incoming connections.
	// Setting TrustedCAFile, CRLFile, AllowedCN or AllowedHostnames does so too.
	// Only ClientCertAuth also makes a client certificate's common name its user name.
	ClientCertAuth bool
	// CRLFile holds one or more version 2 revocation lists, all in PEM or all in DER. Their signatures and dates are not
	// checked, and other text in the file is ignored. Without a crlnumber setting, "openssl ca -gencrl" can write a
	// version 1 list, which is unusable.
	//
	// A client's or member's own certificate is revoked if any list has its serial number, as in etcd. A CA is revoked only
	// by a list whose issuer has the name of that CA's issuer, so give the CAs different names.
	//
	// An unusable list makes Start fail. A running member logs the cause and the remedy once, and keeps its last good list;
	// it loads no new certificate, key or CA until the list is repaired. A new list takes effect even while a certificate,
	// key or CA file is unusable. Until a changed CA file is in force, the earlier revocations stay too.
	CRLFile string
	// AllowedCN and AllowedHostnames, if not empty, list the common names, and
	// the names in the certificate, of which the other side must present one.
	AllowedCN, AllowedHostnames []string
	// AllowedURIs, if not empty, list the identities, such as
	// "spiffe://trust.domain/latchkey/a", of which the certificate of the other
	// side must have one, whichever side connects; one that ends in "/" stands
	// for all with one segment more. For members only; setting it requires
	// certificates.
	AllowedURIs []string
	// SkipClientSANVerification accepts members whose certificate does not
	// name the address that they connect from. Without it, a wildcard covers an
	// address only if it matches the name that a reverse lookup gives.
	SkipClientSANVerification bool
	// Auto generates a self-signed certificate, valid for SelfSignedYears, in the
	// data directory. It encrypts; it proves nothing about the other side, unless
	// a client trusts the file fixtures/client/cert.pem from that directory.
	Auto bool
	// SelfSignedYears is how long the certificate of Auto is valid. Default 1.
	SelfSignedYears int
	// MinVersion and MaxVersion are "TLS1.2" or "TLS1.3". Defaults: TLS1.2 and
	// no limit.
	MinVersion, MaxVersion string
	// CipherSuites are the names, as in crypto/tls, of the suites that TLS 1.2
	// may use. Default: Go's own choice.
	CipherSuites []string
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
