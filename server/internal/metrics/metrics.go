// Package metrics defines a member's Prometheus metrics.
//
// [Metrics] holds the histograms and the few counters that exist only for Prometheus. Package web adds the series of the
// process, the probes and the scrapes. The rest is read from the [Parts] at each scrape, so no part imports this package.
//
// The ports open before the parts exist. Until [Metrics.Attach], a scrape has only web's series, the histograms, the
// versions, the free disk space, and that the member has no leader and has not joined.
package metrics

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

// slowApply is how long a batch may take to be applied before it counts as slow. It is etcd's default.
const slowApply = 100 * time.Millisecond

// Config has what is known before the member has loaded its data.
type Config struct {
	DataDir string
	// Extensive adds a histogram for each gRPC method.
	Extensive bool
	Member    interface {
		Joined() bool
		HasLeader() bool
	}
}

// Metrics are the metrics of one member. They are safe for concurrent use.
type Metrics struct {
	// Immutable after New.
	Web              *web.Metrics
	WALSync          web.Histogram
	CheckpointCommit web.Histogram
	Defragment       web.Histogram
	Latencies        Latencies
	CallTook         func(kind, service, method string, took time.Duration) // nil without Config.Extensive
	cfg              Config
	apply            web.Histogram
	roundTrip        func(member ...string) web.Histogram

	parts         atomic.Pointer[Parts] // nil until Attach
	slowApplies   atomic.Int64
	leasesGranted atomic.Int64
	leasesRevoked atomic.Int64
}

// New returns the metrics of a member that has not loaded its data yet.
func New(cfg Config) *Metrics {
	m := &Metrics{cfg: cfg}
	m.Web = web.NewMetrics(web.Collectors{Public: m.collect, Tenants: m.collectTenants, Unnamed: m.collectUnnamed})
	m.Latencies = newLatencies(m.Web)
	diskBuckets := web.Doubling(0.001, 14) // as in etcd: 1 ms to 8 s
	m.WALSync = m.Web.Histograms("etcd_disk_wal_fsync_duration_seconds", "Duration of WAL writes, including the sync.",
		diskBuckets)()
	m.CheckpointCommit = m.Web.Histograms("etcd_disk_backend_commit_duration_seconds", "Duration of checkpoint commits.",
		diskBuckets)()
	m.Defragment = m.Web.Histograms("etcd_disk_backend_defrag_duration_seconds", "Duration of defragmentations that succeeded.",
		web.Doubling(0.1, 13))()
	m.apply = m.Web.Histograms("latchkey_apply_duration_seconds", "Duration of applying a batch of entries.",
		web.Doubling(0.00001, 20))()
	m.roundTrip = m.Web.Histograms("etcd_network_peer_round_trip_time_seconds", "Round-trip time to other members.",
		web.Doubling(0.0001, 16), "To")
	if cfg.Extensive {
		calls := m.Web.Histograms("grpc_server_handling_seconds", "Duration of gRPC calls.",
			nil, "grpc_type", "grpc_service", "grpc_method")
		m.CallTook = func(kind, service, method string, took time.Duration) {
			calls(kind, service, method).Observe(took.Seconds())
		}
	}
	return m
}

// Attach supplies the parts of a member that has loaded its data.
func (m *Metrics) Attach(parts Parts) { m.parts.Store(&parts) }

// ApplyTook records how long applying a batch took.
func (m *Metrics) ApplyTook(d time.Duration) {
	m.apply.Observe(d.Seconds())
	if d > slowApply {
		m.slowApplies.Add(1)
	}
}

// RoundTripTook records the round-trip time to another member.
func (m *Metrics) RoundTripTook(member string, seconds float64) { m.roundTrip(member).Observe(seconds) }

// CountLeases counts grants and revocations.
func (m *Metrics) CountLeases(events []state.LeaseEvent) {
	for _, e := range events {
		if e.Revoked {
			m.leasesRevoked.Add(1)
		} else {
			m.leasesGranted.Add(1)
		}
	}
}

// collectTenants reports the values of one scrape that name a user or a prefix.
func (m *Metrics) collectTenants(e web.Emitter) {
	if p := m.parts.Load(); p != nil {
		p.collectTenants(e)
	}
}

// collectUnnamed reports the values that replace those of collectTenants for a caller who may not see the names.
func (m *Metrics) collectUnnamed(e web.Emitter) {
	if p := m.parts.Load(); p != nil {
		p.collectFullestQuota(e)
	}
}

// collect reports the values that every caller gets.
func (m *Metrics) collect(e web.Emitter) {
	e.Gauge("latchkey_build_info", "The version of Latchkey that the member runs.", 1, "version", release.Version)
	e.Gauge("latchkey_joined", "Whether the member has joined its cluster since it started, and serves clients.",
		flag(m.cfg.Member.Joined()))
	e.Gauge("etcd_server_has_leader", "Whether the member knows a leader.", flag(m.cfg.Member.HasLeader()))
	e.Gauge("etcd_server_version", "The version of etcd that is served.", 1, "server_version", rpcresult.EtcdVersion)
	e.Gauge("etcd_server_go_version", "The version of Go.", 1, "server_go_version", runtime.Version())
	if free, err := disk.FreeBytes(m.cfg.DataDir); err == nil {
		e.Gauge("latchkey_disk_free_bytes", "Space that the member may still fill on the file system of its data directory.",
			float64(free))
	}
	p := m.parts.Load()
	if p == nil {
		return
	}
	e.Counter("etcd_debugging_lease_granted_total", "Leases that were granted.", float64(m.leasesGranted.Load()))
	e.Counter("etcd_debugging_lease_revoked_total", "Leases that have ended.", float64(m.leasesRevoked.Load()))
	p.collectRaft(e, m.slowApplies.Load())
	p.collectStore(e)
	p.collectWatches(e)
	p.collectPeers(e)
	p.collectClients(e)
	p.collectSecurity(e)
	p.collectMaintenance(e)
	p.collectBackups(e)
}
