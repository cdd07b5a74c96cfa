package server

import (
	"time"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
)

// TLS says how connections of one kind, of clients or of members, are secured.
// Its zero value is no TLS. Certificate, key, CA and revocation list are read
// again when their files change, without a restart.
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
	ClientCertAuth bool
	// CRLFile lists revoked certificates, as PEM or DER.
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
	// name the address that they connect from.
	SkipClientSANVerification bool
	// Auto generates a self-signed certificate, valid for SelfSignedYears, in the
	// data directory. It encrypts; it proves nothing about the other side.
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

// Auth configures authentication. Whether it is enabled is part of the cluster's
// replicated state, which AuthEnable changes.
type Auth struct {
	// Token is "simple", or "jwt" with etcd's options, as in
	// "jwt,sign-method=RS256,pub-key=app.pub,priv-key=app.key,ttl=5m". Default
	// "simple".
	Token string
	// TokenTTL is how long a simple token lives without being used. Default
	// 5 minutes.
	TokenTTL time.Duration
	// BcryptCost is what hashing a password costs, 4 to 31. Default 10.
	BcryptCost int

	loopback bool // count the wrong passwords of loopback addresses too: in tests
}

// Limits restricts the resources that clients may use. Zero fields have the
// defaults; none can be switched off.
type Limits struct {
	// Connections limits the clients' connections of the member, and
	// ConnectionsPerHost those from one address that is not loopback.
	// Defaults 20,000 and no separate limit. With authentication, a user gets four
	// fifths of what the others leave of Connections, and root is never refused.
	Connections, ConnectionsPerHost int
	// StreamsPerConnection limits a connection's concurrent calls. Default: no
	// limit, as in etcd. A pipe carries at most 1,024 at once.
	StreamsPerConnection int
	// WatchesPerStream and Watches limit the watchers of a stream, and of the
	// member. Defaults 250,000 and 1,000,000. With authentication, a user gets four
	// fifths of what the others leave of Watches, of Leases and of the memory.
	WatchesPerStream, Watches int
	// Leases limits the leases of the cluster, as this member sees it; further
	// grants are refused. Default 1,000,000.
	Leases int
	// ResponseBytes is the memory for calls in flight, with their requests and responses,
	// again for open streams and watches, and half of it for unread events. A call that
	// does not fit waits until its deadline, and is then refused with ResourceExhausted.
	// Clients can make a member hold three times as much in all. Default 1 GiB.
	ResponseBytes int64
	// HandshakeTimeout limits a connection's TLS handshake and its first bytes.
	// Default 10s.
	HandshakeTimeout time.Duration
	// KeepAliveMinTime is the least time between a client's pings. Default 1s.
	KeepAliveMinTime time.Duration
	// KeepAliveInterval is the silence after which a gRPC client is pinged, and
	// KeepAliveTimeout how long it then has to respond. Defaults 2h and 20s.
	KeepAliveInterval, KeepAliveTimeout time.Duration
}

// Audit configures the audit log: which user made which request, and its outcome.
// Its zero value is none.
type Audit struct {
	// File gets a line, a JSON object, for each request that changes something or
	// that was denied. It is appended to. While there is one,
	// small requests cost a goroutine each.
	File string
	// Reads logs all other requests too.
	Reads bool
}

// Web configures what the member serves over plain HTTP besides gRPC: the JSON
// gateway, health, version and metrics.
type Web struct {
	// ListenMetricsURLs are more addresses for metrics and health alone.
	ListenMetricsURLs []string
	// ListenClientHTTPURLs, if not empty, take all plain HTTP off the
	// ListenClientURLs, which then serve gRPC only.
	ListenClientHTTPURLs []string
	// DisableGateway switches the JSON gateway off.
	DisableGateway bool
	// CORS lists the origins whose pages may call the gateway; "*" for all.
	// Default: none but the page's own.
	CORS []string
	// HostWhitelist lists the host names that HTTP requests may use on a
	// listener without TLS; "*" for all. Default "*".
	HostWhitelist []string
	// ExtensiveMetrics adds histograms for each gRPC method.
	ExtensiveMetrics bool
	// Pprof serves Go's profiles under /debug/pprof.
	Pprof bool
}

// Membership configures how the cluster's members may change.
type Membership struct {
	// LooseReconfigCheck allows changes that could cost the quorum.
	LooseReconfigCheck bool
	// MaxLearners limits the learners of the cluster. Default 1.
	MaxLearners int
	// ForceNewCluster makes this member the only one of a cluster with a new identity, keeping its data: the last
	// resort when a majority is permanently lost. As after Restore, the revision jumps and all history is compacted.
	// Start returns ErrClusterAlive if a quorum of the old members responds.
	//
	// It has no effect if the last Start had it too and the cluster has other members. To force again, first start
	// without it, or delete the file member/FORCED in DataDir.
	ForceNewCluster bool
	// WaitForAllFounders keeps an empty member from founding a cluster until all members of InitialCluster have responded
	// that they are empty too. Default: a majority suffices, so emptied members that reach no survivor found an empty cluster.
	WaitForAllFounders bool
	// MaxClusterVersion keeps the cluster's version from rising above it, so that
	// members can still be rolled back to a build that supports no higher one.
	// One member's setting is enough. Default: the highest that this build supports.
	MaxClusterVersion int
	// Discovery, or DNS, finds the members of a new cluster, instead of
	// InitialCluster.
	Discovery Discovery
	DNS       DNS

	resolver cluster.Resolver // net.DefaultResolver, except in tests
}

// Checks configures how a member monitors its disk and detects corruption.
type Checks struct {
	// CorruptInterval is how often the leader compares the members' data by
	// HashKV, as etcd does. Default 0: never. The members' own check, by a
	// hash of the whole state that the log carries, always runs.
	CorruptInterval time.Duration
	// InitialCorrupt compares this member's data with the others' before it
	// serves.
	InitialCorrupt bool
	// StallTimeout is how long one sync of the WAL may take before the member
	// ends. Default 30s, at least two election timeouts.
	StallTimeout time.Duration

	every    time.Duration // between the members' own checks; checkInterval, except in tests
	slowDisk time.Duration // slowDiskMin, except in tests
	hold     time.Duration // quotaHold, except in tests
}
