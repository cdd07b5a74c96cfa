package daemon

import (
	"time"

	"github.com/latchkey-go/latchkey/server"
)

var securityFlags = []flagGroup{
	{"TLS for clients", []serverFlag{
		{"cert-file", "FILE", "", "certificate of this member, as PEM",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.CertFile })},
		{"key-file", "FILE", "", "its key",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.KeyFile })},
		{"trusted-ca-file", "FILE", "", "CA certificates that verify clients",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.TrustedCAFile })},
		{"client-cert-auth", "", "false", "require client certificates, and log in the user of their common name",
			into(parseSwitch, func(c *server.Config) *bool { return &c.ClientTLS.ClientCertAuth })},
		{"client-crl-file", "FILE", "", "revoked certificates",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.CRLFile })},
		{"client-cert-allowed-hostname", "NAME,...", "", "allowed host names in a client's certificate",
			into(parseList, func(c *server.Config) *[]string { return &c.ClientTLS.AllowedHostnames })},
		{"client-cert-allowed-cn", "NAME,...", "", "allowed common names in a client's certificate",
			into(parseList, func(c *server.Config) *[]string { return &c.ClientTLS.AllowedCN })},
		{"client-cert-file", "FILE", "cert-file", "certificate for the member's connections to itself",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.ClientCertFile })},
		{"client-key-file", "FILE", "key-file", "its key",
			into(parseText, func(c *server.Config) *string { return &c.ClientTLS.ClientKeyFile })},
		{"auto-tls", "", "false", "use a self-signed certificate: encrypts, but does not authenticate",
			into(parseSwitch, func(c *server.Config) *bool { return &c.ClientTLS.Auto })},
	}},
	{"TLS between members", []serverFlag{
		{"peer-cert-file", "FILE", "", "certificate of this member, as PEM",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.CertFile })},
		{"peer-key-file", "FILE", "", "its key",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.KeyFile })},
		{"peer-trusted-ca-file", "FILE", "", "CA certificates that verify members",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.TrustedCAFile })},
		{"peer-client-cert-auth", "", "false", "require certificates from members",
			into(parseSwitch, func(c *server.Config) *bool { return &c.PeerTLS.ClientCertAuth })},
		{"peer-crl-file", "FILE", "", "revoked certificates",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.CRLFile })},
		{"peer-cert-allowed-cn", "NAME,...", "", "allowed common names in a member's certificate",
			into(parseList, func(c *server.Config) *[]string { return &c.PeerTLS.AllowedCN })},
		{"peer-cert-allowed-hostname", "NAME,...", "", "allowed host names in a member's certificate",
			into(parseList, func(c *server.Config) *[]string { return &c.PeerTLS.AllowedHostnames })},
		{"peer-cert-allowed-uri", "URI,...", "", "allowed identities (spiffe://...) in a member's certificate",
			into(parseList, func(c *server.Config) *[]string { return &c.PeerTLS.AllowedURIs })},
		{"peer-client-cert-file", "FILE", "peer-cert-file", "certificate to present when connecting to members",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.ClientCertFile })},
		{"peer-client-key-file", "FILE", "peer-key-file", "its key",
			into(parseText, func(c *server.Config) *string { return &c.PeerTLS.ClientKeyFile })},
		{"peer-skip-client-san-verification", "", "false", "accept members whose certificate does not name their address",
			into(parseSwitch, func(c *server.Config) *bool { return &c.PeerTLS.SkipClientSANVerification })},
		{"peer-auto-tls", "", "false", "use a self-signed certificate: encrypts, but does not authenticate",
			into(parseSwitch, func(c *server.Config) *bool { return &c.PeerTLS.Auto })},
	}},
	{"TLS for clients and members", []serverFlag{
		{"tls-min-version", "VERSION", "TLS1.2", "TLS1.2 or TLS1.3",
			both(parseTLSVersion, func(t *server.TLS) *string { return &t.MinVersion })},
		{"tls-max-version", "VERSION", "", "TLS1.2 or TLS1.3",
			both(parseTLSVersion, func(t *server.TLS) *string { return &t.MaxVersion })},
		{"cipher-suites", "NAME,...", "Go's choice", "cipher suites for TLS 1.2",
			both(parseList, func(t *server.TLS) *[]string { return &t.CipherSuites })},
		{"self-signed-cert-validity", "YEARS", "1", "validity of self-signed certificates",
			both(parsePositive, func(t *server.TLS) *int { return &t.SelfSignedYears })},
	}},
	{"Users", []serverFlag{
		{"auth-token", "TEXT", "simple", "tokens of users: simple, or jwt,sign-method=...,pub-key=...,priv-key=...,ttl=...",
			into(parseText, func(c *server.Config) *string { return &c.Auth.Token })},
		{"auth-token-ttl", "SECONDS", "300", "how long a simple token lives without being used",
			into(parseSeconds, func(c *server.Config) *time.Duration { return &c.Auth.TokenTTL })},
		{"bcrypt-cost", "N", "10", "bcrypt cost of password hashes, 4 to 31",
			into(parseBcryptCost, func(c *server.Config) *int { return &c.Auth.BcryptCost })},
	}},
}

// both is like into, for a field of both kinds of connections.
func both[T any](parse func(string) (T, error), field func(*server.TLS) *T) func(*Options, string) error {
	return func(o *Options, value string) error {
		v, err := parse(value)
		if err != nil {
			return err
		}
		*field(&o.Config.ClientTLS), *field(&o.Config.PeerTLS) = v, v
		return nil
	}
}
