package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// Config describes one member. Its zero value is a single member with its data
// in default.latchkey and its clients on 127.0.0.1:2379.
type Config struct {
	// Name is the member's human-readable name, unique in the cluster.
	// Default "default".
	Name string
	// DataDir holds everything the member keeps. Default "<Name>.latchkey". Start resolves a relative path once.
	DataDir string

	// ListenClientURLs and ListenPeerURLs are the addresses to listen on, such
	// as "http://127.0.0.1:2379"; port 0 takes a free one. Defaults
	// http://127.0.0.1:2379 and http://127.0.0.1:2380. A URL may also name a Unix
	// socket, such as "unix:///run/latchkey.sock".
	ListenClientURLs, ListenPeerURLs []string
	// AdvertiseClientURLs and AdvertisePeerURLs are what others are told to
	// connect to. Default: what the member listens on.
	//
	// A member has 1s to resolve a peer's name and connect, so a first nameserver that
	// does not respond prevents new connections. Use addresses or a local caching resolver.
	AdvertiseClientURLs, AdvertisePeerURLs []string

	// InitialCluster lists the members of a new cluster as
	// "name=peer-url,name=peer-url"; a member with two peer URLs is listed
	// twice. Default: this member alone. When the data directory is empty
	// it must be the same on every member. Later it only names further peers
	// to ask for the member list if none of the known ones responds. The log line
	// "current membership" shows the actual members.
	InitialCluster string
	// InitialClusterState is "new" or "existing". Default "new".
	InitialClusterState string
	// InitialClusterToken keeps clusters that are created from the same URLs
	// apart. Default "latchkey-cluster".
	InitialClusterToken string

	// HeartbeatInterval is the time between a leader's heartbeats. Default 40ms.
	HeartbeatInterval time.Duration
	// ElectionTimeout is how long a follower waits for a leader before it
	// campaigns; each wait is drawn between once and twice this. Default 200ms;
	// at least five times HeartbeatInterval, at most 50s. After failed elections
	// the timeout doubles, up to 3.2s.
	ElectionTimeout time.Duration

	// QuotaBytes limits keys and values, each key counted with 256 bytes more,
	// and the history that is not compacted. Beyond it a NOSPACE alarm is raised:
	// writes are refused with "database space exceeded", deletes still pass,
	// history is compacted, and the alarm clears, after 5s at the earliest, once less
	// than 95 % are in use. Default 2 GiB; negative: no limit.
	QuotaBytes int64
	// MaxRequestBytes limits one request. Default 1.5 MiB.
	MaxRequestBytes int
	// MaxTxnOps limits each list of a transaction. Default 128.
	MaxTxnOps int

	// AutoCompactionMode is "periodic" or "revision"; AutoCompactionRetention
	// is then how much history stays: a duration, or a number of revisions.
	// Defaults "periodic" and one hour; with "revision", no limit of this kind.
	// History beyond HistoryBytes is compacted regardless.
	AutoCompactionMode string
	// AutoCompactionRetention is explained at AutoCompactionMode. "0" leaves
	// only the HistoryBytes limit.
	AutoCompactionRetention string
	// HistoryBytes limits the memory of superseded versions. Default 64 MiB.
	HistoryBytes int64

	// WatchProgressInterval is how often a watcher that asked for progress is
	// notified while it has no events, plus up to 10 % of jitter. Default
	// 10 minutes; anything below 100ms counts as 100ms.
	WatchProgressInterval time.Duration

	// ClientTLS and PeerTLS secure the connections of clients and of members;
	// they are used by the URLs that begin with https.
	ClientTLS, PeerTLS TLS
	// Auth, Audit, Limits, Web, Membership, Checks and Backups are explained at their types.
	Auth       Auth
	Audit      Audit
	Limits     Limits
	Web        Web
	Membership Membership
	Checks     Checks
	Backups    Backups

	// Extensions add a program's own services, interceptors and HTTP handlers.
	Extensions Extensions

	// Logger takes the member's log, and that of [Server.Client]. By default, the member's errors and the client's
	// warnings and errors go to [slog.Default]. To log nothing, pass slog.New(slog.DiscardHandler).
	Logger *slog.Logger

	// Sockets that are set are used instead of listening on the URLs: tests
	// hand over sockets that are bound already.
	Sockets Sockets

	files disk.FS          // holds the WAL; tests inject faults
	now   func() time.Time // tests replace time.Now
}

// Auth configures authentication. Whether it is enabled is part of the cluster's
// replicated state, which AuthEnable changes. For the rules on tokens and logins, see
// https://github.com/latchkey-go/latchkey/blob/main/docs/server.md#tokens.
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

func (a Auth) validate() error {
	switch {
	case a.TokenTTL < 0:
		return fmt.Errorf("auth-token-ttl %s is negative", a.TokenTTL)
	case a.BcryptCost < auth.CostMin || a.BcryptCost > auth.CostMax:
		return fmt.Errorf("bcrypt-cost %d is not between %d and %d", a.BcryptCost, auth.CostMin, auth.CostMax)
	}
	return nil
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
	// ListenMetricsURLs are more addresses for metrics and health alone. They
	// need no login, and their metrics name users and prefixes.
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
	// listener without TLS, besides localhost and IP addresses; "*" for all.
	// By default, browsers may use no other name, and other clients any.
	// On ListenMetricsURLs, the list restricts only browsers.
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
	// etcd's cluster id stays the same.
	//
	// Start returns ErrClusterAlive if a quorum of the old members responds. A peer counts even if its certificate has
	// expired or has an unknown CA. The check cannot see members that are down or cut off, so set ForceNewCluster for one
	// Start only.
	//
	// If it stays set, it does not act later. After a refusal, or a Start that ended during the check, Start keeps
	// returning ErrClusterAlive. After it has acted, it has no effect once the cluster has other members. To force
	// again, first let one Start succeed without it, or delete member/FORCE-REFUSED and member/FORCED in DataDir.
	ForceNewCluster bool
	// FoundWithMajority lets a majority of the founders create a cluster, as in etcd. Members that have lost their data
	// and reach no survivor then create a second, empty cluster. By default a new or restored member waits until all
	// founders, which InitialCluster or a discovery lists, have responded that they are new or restored too.
	FoundWithMajority bool
	// WaitForAllFounders insists on that default: it wins over FoundWithMajority.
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

// waitsForAllFounders reports whether a majority of the founders does not suffice for a new cluster.
func (m Membership) waitsForAllFounders() bool { return m.WaitForAllFounders || !m.FoundWithMajority }

// validate uses etcd's error texts.
func (m Membership) validate(initialCluster string) error {
	set := 0
	for _, is := range []bool{initialCluster != "", m.Discovery.wanted(), m.DNS.wanted()} {
		if is {
			set++
		}
	}
	switch {
	case set > 1:
		return errors.New(`multiple discovery or bootstrap flags are set. Choose one of "initial-cluster", "discovery-endpoints" or "discovery-srv"`)
	case m.DNS.Service != "" && !m.DNS.wanted():
		return errors.New("discovery-srv-name is set without discovery-srv")
	}
	return m.Discovery.validate()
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
	// ends. Default 30s, at least two election timeouts. A leader whose WAL stalls
	// steps down earlier, after about 1s. Lease renewals need a quorum but no disk,
	// so a stalled disk expires no lease.
	StallTimeout time.Duration

	every    time.Duration // between the members' own checks; checkInterval, except in tests
	slowDisk time.Duration // slowDiskMin, except in tests
	hold     time.Duration // quotaHold, except in tests
}

// Extensions let a program that embeds a member serve its own API on the client
// port, and see the calls of the member's.
type Extensions struct {
	// RegisterServices adds gRPC services. The member's users and roles do not
	// apply to them. Like the member's own, they are reachable once it has joined,
	// or has data and finds no quorum.
	RegisterServices func(*grpc.Server)
	// UnaryInterceptors and StreamInterceptors surround every call, the first one
	// outermost: those of added services, requests on a pipe, and calls of the
	// JSON gateway too. They run before the member checks permissions.
	UnaryInterceptors  []grpc.UnaryServerInterceptor
	StreamInterceptors []grpc.StreamServerInterceptor
	// StatsHandler, such as otelgrpc's, sees every RPC. Of requests on a pipe and unary
	// calls of the JSON gateway it sees TagRPC, Begin and End. Requests on a pipe carry no trace context, so each is
	// sampled as a trace of its own. With a StatsHandler, the member runs a goroutine for each of those requests.
	StatsHandler stats.Handler
	// ServerOptions are added to those of the gRPC server; they must not set
	// credentials or a codec. With any of them the member offers no pipe, so that
	// each request is an RPC that they see. They do not apply to the JSON gateway.
	ServerOptions []grpc.ServerOption
	// HTTPHandlers are served beside the member's own routes, by http.ServeMux
	// pattern, wherever those are. A pattern that conflicts with them is an error.
	// Their routes respond with 503 until Start returns.
	HTTPHandlers map[string]http.Handler
}

// Sockets are listeners that are bound ahead of Start, which closes them.
type Sockets struct{ Client, Peer net.Listener }

// Defaults of Config.
const (
	defaultName              = "default"
	defaultClientURL         = "http://127.0.0.1:2379"
	defaultPeerURL           = "http://127.0.0.1:2380"
	defaultToken             = "latchkey-cluster"
	defaultHeartbeatInterval = 40 * time.Millisecond
	defaultElectionTimeout   = 200 * time.Millisecond
	electionTimeoutMax       = 50 * time.Second
	electionHeartbeatsMin    = 5
	defaultQuotaBytes        = 2 << 30
	defaultHistoryBytes      = 64 << 20
	defaultRetention         = "1h"
	defaultMaxLearners       = 1
)

// withDefaults returns the configuration with every zero field filled in.
func (c Config) withDefaults() Config {
	c.Name = cmp.Or(c.Name, defaultName)
	c.DataDir = cmp.Or(c.DataDir, c.Name+".latchkey")
	c.InitialClusterState = cmp.Or(c.InitialClusterState, "new")
	c.InitialClusterToken = cmp.Or(c.InitialClusterToken, defaultToken)
	c.AutoCompactionMode = cmp.Or(c.AutoCompactionMode, "periodic")
	if c.AutoCompactionMode == "revision" {
		c.AutoCompactionRetention = cmp.Or(c.AutoCompactionRetention, "0")
	}
	c.AutoCompactionRetention = cmp.Or(c.AutoCompactionRetention, defaultRetention)
	if len(c.ListenClientURLs) == 0 {
		c.ListenClientURLs = []string{defaultClientURL}
	}
	if len(c.ListenPeerURLs) == 0 {
		c.ListenPeerURLs = []string{defaultPeerURL}
	}
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, defaultHeartbeatInterval)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, max(defaultElectionTimeout, electionHeartbeatsMin*c.HeartbeatInterval))
	c.QuotaBytes = cmp.Or(c.QuotaBytes, defaultQuotaBytes)
	c.HistoryBytes = cmp.Or(c.HistoryBytes, defaultHistoryBytes)
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, rpc.DefaultRequestBytes)
	c.MaxTxnOps = cmp.Or(c.MaxTxnOps, rpc.DefaultTxnOps)
	c.WatchProgressInterval = cmp.Or(c.WatchProgressInterval, rpc.DefaultWatchProgressInterval)
	c.Membership.MaxLearners = cmp.Or(c.Membership.MaxLearners, defaultMaxLearners)
	c.Auth.Token = cmp.Or(c.Auth.Token, "simple")
	c.Auth.TokenTTL = cmp.Or(c.Auth.TokenTTL, auth.TokenTTLDefault)
	c.Auth.BcryptCost = cmp.Or(c.Auth.BcryptCost, auth.CostDefault)
	c.Checks.StallTimeout = cmp.Or(c.Checks.StallTimeout, max(defaultStallTimeout, 2*c.ElectionTimeout))
	c.Checks.every = cmp.Or(c.Checks.every, checkInterval)
	c.Checks.hold = cmp.Or(c.Checks.hold, quotaHold)
	c.Checks.slowDisk = cmp.Or(c.Checks.slowDisk, max(slowDiskMin, c.ElectionTimeout))
	c.Limits = c.Limits.withDefaults()
	c.Backups = c.Backups.withDefaults()
	c.Logger = cmp.Or(c.Logger, slog.New(errorLog{slog.Default().Handler()}))
	if c.Membership.resolver == nil {
		c.Membership.resolver = net.DefaultResolver
	}
	if c.now == nil {
		c.now = time.Now
	}
	if c.files == nil {
		c.files = disk.OS()
	}
	return c
}

// Validate reports the first invalid field, in one line that says what to change. Start calls it.
func (c Config) Validate() error {
	c = c.withDefaults()
	_, retention := maintenance.ParseRetention(c.AutoCompactionMode, c.AutoCompactionRetention)
	return cmp.Or(c.validateURLs(), c.validateValues(), c.Auth.validate(), c.Membership.validate(c.InitialCluster), retention,
		c.validateTLS(), c.Limits.validate(), c.Backups.validate())
}

func (c Config) validateValues() error {
	switch {
	case c.HeartbeatInterval < time.Millisecond:
		return fmt.Errorf("heartbeat-interval %s is below 1ms", c.HeartbeatInterval)
	case c.ElectionTimeout < electionHeartbeatsMin*c.HeartbeatInterval:
		return fmt.Errorf("election-timeout %s must be at least %d times heartbeat-interval %s",
			c.ElectionTimeout, electionHeartbeatsMin, c.HeartbeatInterval)
	case c.ElectionTimeout > electionTimeoutMax:
		return fmt.Errorf("election-timeout %s is above %s", c.ElectionTimeout, electionTimeoutMax)
	case c.MaxRequestBytes < 0 || c.MaxTxnOps < 0:
		return errors.New("max-request-bytes and max-txn-ops must not be negative")
	case c.WatchProgressInterval < 0:
		return errors.New("watch-progress-notify-interval must not be negative")
	case c.MaxRequestBytes > RequestBytesLimit:
		return fmt.Errorf("max-request-bytes %d is above %d", c.MaxRequestBytes, RequestBytesLimit)
	case c.Membership.MaxLearners < 0 || c.Membership.MaxClusterVersion < 0:
		return errors.New("max-learners and max-cluster-version must not be negative")
	case c.Audit.Reads && c.Audit.File == "":
		return errors.New("audit-log-reads is set without audit-log")
	case c.InitialClusterState != "new" && c.InitialClusterState != "existing":
		return fmt.Errorf("initial-cluster-state %q is neither \"new\" nor \"existing\"", c.InitialClusterState)
	case c.Checks.StallTimeout < c.ElectionTimeout:
		return fmt.Errorf("stall timeout %s must not be below election-timeout %s", c.Checks.StallTimeout, c.ElectionTimeout)
	case c.Checks.CorruptInterval < 0:
		return fmt.Errorf("corrupt-check-time %s must not be negative", c.Checks.CorruptInterval)
	}
	return nil
}

// listenersMax limits the addresses of one kind.
const listenersMax = 16

// RequestBytesLimit is the highest Config.MaxRequestBytes: a request must fit a log entry and a peer's message.
const RequestBytesLimit = peer.MaxCommandBytes

// Defaults of Checks.
const (
	// defaultStallTimeout applies unless two election timeouts are more.
	defaultStallTimeout = 30 * time.Second
	// slowDiskMin is the least duration of a WAL write that makes a leader hand over; shorter waits are common on a shared disk.
	slowDiskMin = time.Second
	// checkInterval is the time between two comparisons of the members' states.
	checkInterval = 10 * time.Second
	// quotaHold is the least time that a raised NOSPACE alarm is on, so that clients and monitoring see it.
	quotaHold = 5 * time.Second
)

// SpaceLimits returns the quota and the limit of history that are in force for a configuration, in bytes. A negative
// quota is none.
func (c Config) SpaceLimits() (quota, history int64) {
	c = c.withDefaults()
	return c.QuotaBytes, historyLimit(c)
}

func historyLimit(c Config) int64 { return maintenance.HistoryLimit(c.HistoryBytes, c.QuotaBytes) }

func (c Config) validateURLs() error {
	for _, list := range []struct {
		field string
		urls  []string
	}{
		{"listen-peer-urls", c.ListenPeerURLs},
		{"initial-advertise-peer-urls", c.AdvertisePeerURLs},
		{"listen-client-urls", c.ListenClientURLs},
		{"advertise-client-urls", c.AdvertiseClientURLs},
		{"listen-client-http-urls", c.Web.ListenClientHTTPURLs},
		{"listen-metrics-urls", c.Web.ListenMetricsURLs},
	} {
		if len(list.urls) > listenersMax && list.field != "initial-advertise-peer-urls" {
			return fmt.Errorf("%s takes at most %d addresses", list.field, listenersMax)
		}
		for _, u := range list.urls {
			if err := endpoint.Check(u); err != nil {
				return fmt.Errorf("%s: %w", list.field, err)
			}
		}
	}
	return nil
}

// listsPeers reports whether the settings tell an Empty member of others to ask.
func (c Config) listsPeers() bool {
	listed, _ := cluster.Parse(c.InitialCluster) // nil if there is none
	return len(listed) > 1 || c.Membership.Discovery.wanted() || c.Membership.DNS.wanted()
}

// hasNewPeerAddress reports whether the system has chosen the peer port, so that no other member can know it.
func (c Config) hasNewPeerAddress() bool {
	return c.Sockets.Peer != nil || !slices.ContainsFunc(c.ListenPeerURLs, func(u string) bool { return !strings.HasSuffix(u, ":0") })
}

// errorLog is the handler of a member without Config.Logger. It passes on errors alone.
type errorLog struct{ slog.Handler }

func (h errorLog) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError && h.Handler.Enabled(ctx, level)
}

func (h errorLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return errorLog{h.Handler.WithAttrs(attrs)}
}

func (h errorLog) WithGroup(name string) slog.Handler { return errorLog{h.Handler.WithGroup(name)} }

func (c Config) requestLimits() rpc.Limits {
	return rpc.Limits{RequestBytes: c.MaxRequestBytes, TxnOps: c.MaxTxnOps}
}
