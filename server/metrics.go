package server

import (
	"math"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/server/internal/api"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

// metrics holds what is counted only for Prometheus. Everything else is read from the parts at each scrape.
type metrics struct {
	web                    *web.Metrics
	walSync, commit, apply web.Histogram
	latencies              latencies
	roundTrip              func(member ...string) web.Histogram
	calls                  func(kind, service, method string, took time.Duration) // nil unless metrics are extensive
	slow                   atomic.Int64
	granted, revoked       atomic.Int64 // leases
}

// slowApply is how long a batch may take to be applied before it counts as slow,
// etcd's default.
const slowApply = 100 * time.Millisecond

func (m *metrics) init(s *server) {
	m.web = web.NewMetrics(s.collect)
	m.latencies = newLatencies(m.web)
	diskBuckets := web.Doubling(0.001, 14) // as in etcd: 1 ms to 8 s
	m.walSync = m.web.Histograms("etcd_disk_wal_fsync_duration_seconds", "Duration of WAL writes, including the sync.", diskBuckets)()
	m.commit = m.web.Histograms("etcd_disk_backend_commit_duration_seconds", "Duration of checkpoint commits.", diskBuckets)()
	m.apply = m.web.Histograms("latchkey_apply_duration_seconds", "Duration of applying a batch of entries.", web.Doubling(0.00001, 20))()
	m.roundTrip = m.web.Histograms("etcd_network_peer_round_trip_time_seconds", "Round-trip time to other members.",
		web.Doubling(0.0001, 16), "To")
	if s.cfg.Web.ExtensiveMetrics {
		calls := m.web.Histograms("grpc_server_handling_seconds", "Duration of gRPC calls.",
			nil, "grpc_type", "grpc_service", "grpc_method")
		m.calls = func(kind, service, method string, took time.Duration) {
			calls(kind, service, method).Observe(took.Seconds())
		}
	}
}

// applyTook notes how long a batch took.
func (m *metrics) applyTook(d time.Duration) {
	m.apply.Observe(d.Seconds())
	if d > slowApply {
		m.slow.Add(1)
	}
}

// leases counts grants and revocations.
func (m *metrics) leases(events []state.LeaseEvent) {
	for _, e := range events {
		if e.Revoked {
			m.revoked.Add(1)
		} else {
			m.granted.Add(1)
		}
	}
}

// collect reports the values of one scrape.
func (s *server) collect(e web.Emitter) {
	e.Gauge("latchkey_build_info", "The version of Latchkey that the member runs.", 1, "version", release.Version)
	e.Gauge("latchkey_joined", "Whether the member has joined its cluster since it started, and serves clients.", flag(s.health.Joined()))
	e.Gauge("etcd_server_has_leader", "Whether the member knows a leader.", flag(s.health.HasLeader()))
	e.Gauge("etcd_server_version", "The version of etcd that is served.", 1, "server_version", api.EtcdVersion)
	e.Gauge("etcd_server_go_version", "The version of Go.", 1, "server_go_version", runtime.Version())
	if free, err := disk.FreeBytes(s.cfg.DataDir); err == nil {
		e.Gauge("latchkey_disk_free_bytes", "Space that the member may still fill on the file system of its data directory.", float64(free))
	}
	if !isClosed(s.loaded) {
		return
	}
	s.collectRaft(e)
	s.collectStore(e)
	s.collectQuotas(e)
	s.collectWatches(e)
	s.collectPeers(e)
	s.collectClients(e)
	s.collectSecurity(e)
	s.collectMaintenance(e)
	s.collectBackups(e)
}

func (s *server) collectMaintenance(e web.Emitter) {
	slowSyncs, handovers := s.watchdog.Stats()
	checks, divergences := s.checker.Stats()
	e.Counter("latchkey_slow_syncs_total", "WAL writes that took longer than an election timeout.", float64(slowSyncs))
	e.Counter("latchkey_slow_disk_handovers_total", "Leaderships handed over because of a slow disk.", float64(handovers))
	e.Counter("latchkey_comparisons_total", "Comparisons of the members' states that all of them answered.", float64(checks))
	e.Counter("latchkey_divergences_total", "Members that a comparison found to differ.", float64(divergences))
	if a := s.api.audit; a != nil {
		e.Counter("latchkey_audit_failures_total", "Lines that could not be written to the audit log.", float64(a.Failed()))
	}
	e.Counter("latchkey_refusals_total", "Requests refused by the quota or an alarm.", float64(s.quota.Refusals()))
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (s *server) collectRaft(e web.Emitter) {
	raft, ok := s.node.Stats()
	if !ok {
		return
	}
	learner := s.cluster.Learner()
	e.Gauge("etcd_server_is_leader", "Whether the member leads.", flag(s.node.Leading()))
	e.Gauge("etcd_server_is_learner", "Whether the member has no vote.", flag(learner))
	e.Counter("etcd_server_leader_changes_seen_total", "Leader changes seen by the member.", float64(raft.LeaderChanges))
	e.Gauge("etcd_server_proposals_committed_total", "Index up to which the log is committed.", float64(raft.Commit))
	e.Gauge("etcd_server_proposals_applied_total", "Index up to which the log is applied.", float64(s.store.Applied()))
	e.Gauge("etcd_server_proposals_pending", "Requests that wait for the log or for the leader.", float64(raft.Pending))
	e.Counter("etcd_server_proposals_failed_total", "Requests that failed with an unknown outcome.", float64(raft.Failed))
	e.Counter("etcd_server_read_indexes_failed_total", "Read-index requests that a change of leader interrupted.", float64(raft.Reads.Failed))
	e.Counter("etcd_server_slow_read_indexes_total", "Times that reads have waited half an election timeout for a read index.", float64(raft.Reads.Slow))
	e.Counter("etcd_server_slow_apply_total", "Batches that took more than 100 ms to apply.", float64(s.metrics.slow.Load()))
	e.Gauge("etcd_server_id", "The member's id.", 1, "server_id", hex(s.identity.MemberID))
	e.Gauge("etcd_cluster_version", "The version of etcd that the cluster serves.", 1, "cluster_version", strings.TrimSuffix(api.EtcdClusterVersion, ".0"))
	e.Gauge("latchkey_cluster_version", "The cluster version: the highest that all members support.", float64(s.cluster.Version()))
	e.Gauge("latchkey_raft_term", "The term.", float64(s.node.Term()))
	e.Counter("latchkey_checkpoints_installed_total", "Snapshots from the leader that were installed.", float64(s.installed.Load()))
}

func (s *server) collectStore(e web.Emitter) {
	totals := s.store.Totals()
	size, counts := totals.Size, totals.Counts
	renewed, expired := s.lessor.Stats()
	leases, auth := s.store.LeaseCounts().All(), s.store.Auth().Revision()
	total, used := s.dir.Checkpoint.Size()
	e.Gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the checkpoint.", float64(total))
	e.Gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of what the checkpoint holds.", float64(used))
	e.Gauge("etcd_server_quota_backend_bytes", "Quota of live keys and values.", float64(max(0, s.cfg.QuotaBytes)))
	e.Counter("etcd_mvcc_put_total", "Puts that were applied.", float64(counts.Puts))
	e.Counter("etcd_mvcc_delete_total", "Keys that were deleted.", float64(counts.Deletes))
	e.Counter("etcd_mvcc_txn_total", "Transactions that were applied.", float64(counts.Txns))
	e.Counter("etcd_mvcc_range_total", "Reads that were served.", float64(s.backend.Reads()))
	e.Counter("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values that were put.", float64(counts.PutBytes))
	e.Gauge("etcd_debugging_mvcc_keys_total", "Keys.", float64(size.Keys))
	e.Gauge("etcd_debugging_mvcc_current_revision", "The revision.", float64(s.store.Revision()))
	e.Gauge("etcd_debugging_mvcc_compact_revision", "The revision up to which history is compacted.", float64(s.store.CompactRevision()))
	e.Gauge("etcd_debugging_auth_revision", "The revision of users and roles.", float64(auth))
	e.Counter("etcd_debugging_lease_granted_total", "Leases that were granted.", float64(s.metrics.granted.Load()))
	e.Counter("etcd_debugging_lease_revoked_total", "Leases that have ended.", float64(s.metrics.revoked.Load()))
	e.Counter("etcd_debugging_lease_renewed_total", "Renewals, on the leader.", float64(renewed))
	e.Counter("etcd_debugging_server_lease_expired_total", "Leases that this member expired as the leader.", float64(expired))
	e.Gauge("latchkey_live_bytes", "What counts against the quota.", float64(size.Live))
	e.Gauge("latchkey_history_bytes", "Versions that are not current.", float64(size.History))
	e.Gauge("latchkey_leases", "Leases.", float64(leases))
	for _, kind := range []string{"NOSPACE", "CORRUPT"} {
		raised := 0.0
		for _, a := range s.alarms.List() {
			raised += flag(a.Type.String() == kind)
		}
		e.Gauge("latchkey_alarms", "Alarms that are raised.", raised, "alarm", kind)
	}
	w := s.dir.WAL.Stats()
	e.Counter("etcd_disk_wal_write_bytes_total", "Bytes written to the WAL.", float64(w.Bytes))
	e.Counter("latchkey_wal_batches_total", "Batches written to the WAL.", float64(w.Appends))
	e.Counter("latchkey_wal_syncs_total", "Syncs of the WAL.", float64(w.Syncs))
	e.Gauge("latchkey_wal_segments", "Segment files of the WAL.", float64(w.Segments))
}

func (s *server) collectWatches(e web.Emitter) {
	h := s.hub.Stats()
	e.Gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams.", float64(h.Streams))
	e.Gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", float64(h.Watchers))
	e.Gauge("etcd_debugging_mvcc_slow_watcher_total", "Groups of watchers that are catching up.", float64(h.Lagging))
}

func (s *server) collectPeers(e web.Emitter) {
	p := s.peers.Stats()
	me := hex(s.identity.MemberID)
	for _, m := range s.cluster.Members() {
		e.Gauge("latchkey_member_is_learner", "Whether each member of the cluster, started or not, has no vote.", flag(m.Learner), "member", hex(m.ID))
		if m.ID == s.identity.MemberID {
			continue
		}
		_, up := s.peers.Active(m.ID)
		e.Gauge("etcd_network_known_peers", "Other members.", 1, "Local", me, "Remote", hex(m.ID))
		e.Gauge("etcd_network_active_peers", "Other members that are connected.", flag(up), "Local", me, "Remote", hex(m.ID))
	}
	e.Counter("etcd_network_peer_sent_bytes_total", "Bytes sent to other members.", float64(p.BytesSent), "To", "all")
	e.Counter("etcd_network_peer_received_bytes_total", "Bytes received from other members.", float64(p.BytesReceived), "From", "all")
	e.Counter("latchkey_peer_messages_sent_total", "Messages sent to other members.", float64(p.MessagesSent))
	e.Counter("latchkey_peer_messages_received_total", "Messages received from other members.", float64(p.MessagesReceived))
	e.Counter("latchkey_peer_messages_dropped_total", "Messages that could not be sent.", float64(p.Dropped))
	e.Counter("latchkey_peer_rejected_total", "Messages and connections that were refused.", float64(p.Rejected))
}

// collectSecurity reports refused connections and certificate expiry.
func (s *server) collectSecurity(e web.Emitter) {
	clients, monitors := s.security.gate.Stats(), s.security.monitors.Stats()
	const refused = "latchkey_client_connections_refused_total"
	const help = "Connections of clients that were closed because too many were open."
	e.Counter(refused, help, float64(clients.Refused+monitors.Refused), "bound", "all")
	e.Counter(refused, help, float64(clients.RefusedHost+monitors.RefusedHost), "bound", "host")
	e.Counter("latchkey_client_handshakes_failed_total", "TLS handshakes of clients that failed, or were too slow.", float64(clients.Failed+monitors.Failed))
	e.Gauge("latchkey_client_handshakes", "TLS handshakes of clients in progress.", float64(clients.Handshakes+monitors.Handshakes))
	for _, c := range s.security.expiries() {
		e.Gauge("latchkey_certificate_end_seconds", "When the certificate expires, in Unix time.", float64(c.At.Unix()), "for", c.Use)
	}
}

func (s *server) collectClients(e web.Emitter) {
	c := s.api.clients.Traffic()
	budget := s.api.budget.Stats()
	e.Gauge("latchkey_response_memory_bytes", "Memory that calls hold, from the request until the response is sent.", float64(budget.CallBytes))
	e.Gauge("latchkey_stream_memory_bytes", "Memory that open streams, watches and waiting calls hold.", float64(budget.StreamBytes))
	e.Counter("latchkey_responses_refused_total", "Calls, streams, watches and leases that admission control refused.", float64(budget.Refusals))
	for _, a := range s.api.budget.Largest() {
		e.Gauge("latchkey_account_memory_bytes", "Memory that each of the largest accounts holds.", float64(a.MemoryBytes), "user", a.User)
		e.Gauge("latchkey_account_watches", "Watches of each of the largest accounts.", float64(a.Watches), "user", a.User)
		e.Gauge("latchkey_account_leases", "Leases of each of the largest accounts, in the cluster.", float64(a.Leases), "user", a.User)
		e.Counter("latchkey_account_refusals_total", "Refusals of each of the largest accounts.", float64(a.Refusals), "user", a.User)
	}
	e.Counter("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients.", float64(c.BytesReceived))
	e.Counter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients.", float64(c.BytesSent))
	e.Gauge("latchkey_client_connections", "Connections of clients.", float64(c.Connections))
	for _, m := range s.api.registry.Stats() {
		labels := []string{"grpc_type", m.Type, "grpc_service", m.Service, "grpc_method", m.Method}
		e.Counter("grpc_server_started_total", "Calls started.", float64(m.Started), labels...)
		e.Counter("grpc_server_msg_received_total", "Messages received.", float64(m.Received), labels...)
		e.Counter("grpc_server_msg_sent_total", "Messages sent.", float64(m.Sent), labels...)
		for code, n := range m.Handled {
			if n > 0 {
				e.Counter("grpc_server_handled_total", "Calls completed, by status code.", float64(n), append(labels, "grpc_code", codes.Code(code).String())...)
			}
		}
	}
}

func (s *server) collectQuotas(e web.Emitter) {
	for _, q := range s.store.Quotas() {
		label := prefixLabel(q.Prefix)
		e.Gauge("latchkey_prefix_quota_used_bytes", "What counts against the quota of a prefix.", float64(q.Used), "prefix", label)
		e.Gauge("latchkey_prefix_quota_limit_bytes", "Quota of a prefix.", float64(q.Limit), "prefix", label)
	}
	refusals := s.store.Totals().Counts.QuotaRefusals
	e.Counter("latchkey_prefix_quota_refusals_total", "Writes in the cluster that the quota of a prefix refused.", float64(refusals))
}

// prefixLabel returns a label value of its own for each prefix. One that is not UTF-8, or two that are equal, would fail the scrape.
func prefixLabel(prefix string) string {
	if utf8.ValidString(prefix) && !strings.HasPrefix(prefix, `"`) {
		return prefix
	}
	return strconv.Quote(prefix)
}

func (s *server) collectBackups(e web.Emitter) {
	if s.backups == nil {
		return
	}
	st := s.backups.Status()
	age := math.Inf(1)
	if st.Exists {
		age = st.Age.Seconds()
	}
	e.Gauge("latchkey_backup_age_seconds", "Age of this member's newest backup; +Inf if it has none.", age)
	e.Gauge("latchkey_backup_interval_seconds", "The configured time between backups.", s.cfg.Backups.Interval.Seconds())
	e.Counter("latchkey_backup_failures_total", "Attempts to write a backup that failed.", float64(st.Failures))
}
