package metrics

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/audit"
	"github.com/latchkey-go/latchkey/server/internal/backup"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
	"github.com/latchkey-go/latchkey/server/internal/watch"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

// Parts are what a scrape reads once the member has loaded its data.
type Parts struct {
	MemberID  uint64
	Node      *node.Node
	Cluster   *cluster.Cluster
	Peers     *peer.Transport
	Installed func() int64 // counts the snapshots from a leader

	Store      *node.Store
	Reads      func() int64
	Lessor     *lease.Lessor
	Hub        *watch.Hub
	WAL        interface{ Stats() wal.Stats }
	Checkpoint *checkpoint.Store

	Defragmenter   *maintenance.Defragmenter
	Alarms         *maintenance.Alarms
	Quota          *maintenance.Quota
	QuotaBytes     int64
	Checker        *maintenance.Checker
	Watchdog       *maintenance.Watchdog
	Backups        *backup.Scheduler // nil if none are configured
	BackupInterval time.Duration

	Clients      *listener.Server
	ClientGate   *listener.Gate
	MonitorGate  *listener.Gate
	Certificates func() []rpc.CertificateExpiry
	Budget       *admission.Budget
	Registry     *rpc.Registry
	Audit        *audit.Log // nil if none is configured
}

func (p *Parts) collectMaintenance(e web.Emitter) {
	slowSyncs, handovers := p.Watchdog.Stats()
	checks, divergences := p.Checker.Stats()
	e.Counter("latchkey_slow_syncs_total", "WAL writes that took longer than an election timeout.", float64(slowSyncs))
	e.Counter("latchkey_slow_disk_handovers_total", "Leaderships handed over because of a slow disk.", float64(handovers))
	e.Counter("latchkey_comparisons_total", "Comparisons of the members' states that all of them answered.", float64(checks))
	e.Counter("latchkey_divergences_total", "Members that a comparison found to differ.", float64(divergences))
	if a := p.Audit; a != nil {
		e.Counter("latchkey_audit_failures_total", "Lines that could not be written to the audit log.", float64(a.Failed()))
	}
	e.Counter("latchkey_refusals_total", "Requests refused by the quota or an alarm.", float64(p.Quota.Refusals()))
}

func (p *Parts) collectRaft(e web.Emitter, slowApplies int64) {
	raft, ok := p.Node.Stats()
	if !ok {
		return
	}
	learner := p.Cluster.Learner()
	e.Gauge("etcd_server_is_leader", "Whether the member leads.", flag(p.Node.Leading()))
	e.Gauge("etcd_server_is_learner", "Whether the member has no vote.", flag(learner))
	e.Counter("etcd_server_leader_changes_seen_total", "Leader changes seen by the member.", float64(raft.LeaderChanges))
	e.Gauge("etcd_server_proposals_committed_total", "Index up to which the log is committed.", float64(raft.Commit))
	e.Gauge("etcd_server_proposals_applied_total", "Index up to which the log is applied.", float64(p.Store.Applied()))
	e.Gauge("etcd_server_proposals_pending", "Requests that wait for the log or for the leader.", float64(raft.Pending))
	e.Counter("etcd_server_proposals_failed_total", "Requests that failed with an unknown outcome.", float64(raft.Failed))
	e.Counter("etcd_server_read_indexes_failed_total", "Read-index requests that a change of leader interrupted.", float64(raft.Reads.Failed))
	e.Counter("etcd_server_slow_read_indexes_total", "Times that reads have waited half an election timeout for a read index.", float64(raft.Reads.Slow))
	e.Counter("etcd_server_slow_apply_total", "Batches that took more than 100 ms to apply.", float64(slowApplies))
	e.Gauge("etcd_server_id", "The member's id.", 1, "server_id", hex(p.MemberID))
	e.Gauge("etcd_cluster_version", "The version of etcd that the cluster serves.", 1,
		"cluster_version", strings.TrimSuffix(rpcresult.EtcdClusterVersion, ".0"))
	e.Gauge("latchkey_cluster_version", "The cluster version: the highest that all members support.", float64(p.Cluster.Version()))
	e.Gauge("latchkey_raft_term", "The term.", float64(p.Node.Term()))
	e.Counter("latchkey_checkpoints_installed_total", "Snapshots from the leader that were installed.", float64(p.Installed()))
}

func (p *Parts) collectStore(e web.Emitter) {
	totals := p.Store.Totals()
	size := totals.Size
	counts := totals.Counts
	renewed, expired := p.Lessor.Stats()
	leases := p.Store.LeaseCounts().All()
	auth := p.Store.Auth().Revision()
	total, used := p.Checkpoint.Size()
	e.Gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the checkpoint.", float64(total))
	e.Gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of what the checkpoint holds.", float64(used))
	e.Gauge("etcd_disk_defrag_inflight", "Whether the checkpoint is being defragmented.", flag(p.Defragmenter.Running()))
	e.Gauge("etcd_server_quota_backend_bytes", "Quota of live keys and values.", float64(max(0, p.QuotaBytes)))
	e.Counter("etcd_mvcc_put_total", "Puts that were applied.", float64(counts.Puts))
	e.Counter("etcd_mvcc_delete_total", "Keys that were deleted.", float64(counts.Deletes))
	e.Counter("etcd_mvcc_txn_total", "Transactions that were applied.", float64(counts.Txns))
	e.Counter("etcd_mvcc_range_total", "Reads that were served.", float64(p.Reads()))
	e.Counter("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values that were put.", float64(counts.PutBytes))
	e.Gauge("etcd_debugging_mvcc_keys_total", "Keys.", float64(size.Keys))
	e.Gauge("etcd_debugging_mvcc_current_revision", "The revision.", float64(p.Store.Revision()))
	e.Gauge("etcd_debugging_mvcc_compact_revision", "The revision up to which history is compacted.", float64(p.Store.CompactRevision()))
	e.Gauge("etcd_debugging_auth_revision", "The revision of users and roles.", float64(auth))
	e.Counter("etcd_debugging_lease_renewed_total", "Renewals, on the leader.", float64(renewed))
	e.Counter("etcd_debugging_server_lease_expired_total", "Leases that this member expired as the leader.", float64(expired))
	e.Gauge("latchkey_live_bytes", "What counts against the quota.", float64(size.Live))
	e.Gauge("latchkey_history_bytes", "Versions that are not current.", float64(size.History))
	e.Gauge("latchkey_leases", "Leases.", float64(leases))
	e.Counter("latchkey_prefix_quota_refusals_total", "Writes in the cluster that the quota of a prefix refused.", float64(counts.QuotaRefusals))
	for _, kind := range []string{"NOSPACE", "CORRUPT"} {
		raised := 0.0
		for _, a := range p.Alarms.List() {
			raised += flag(a.Type.String() == kind)
		}
		e.Gauge("latchkey_alarms", "Alarms that are raised.", raised, "alarm", kind)
	}
	w := p.WAL.Stats()
	e.Counter("etcd_disk_wal_write_bytes_total", "Bytes written to the WAL.", float64(w.Bytes))
	e.Counter("latchkey_wal_batches_total", "Batches written to the WAL.", float64(w.Appends))
	e.Counter("latchkey_wal_syncs_total", "Syncs of the WAL.", float64(w.Syncs))
	e.Gauge("latchkey_wal_segments", "Segment files of the WAL.", float64(w.Segments))
}

func (p *Parts) collectWatches(e web.Emitter) {
	h := p.Hub.Stats()
	e.Gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams.", float64(h.Streams))
	e.Gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", float64(h.Watchers))
	e.Gauge("etcd_debugging_mvcc_slow_watcher_total", "Groups of watchers that are catching up.", float64(h.Lagging))
}

func (p *Parts) collectPeers(e web.Emitter) {
	traffic := p.Peers.Stats()
	me := hex(p.MemberID)
	for _, m := range p.Cluster.Members() {
		e.Gauge("latchkey_member_is_learner", "Whether each member of the cluster, started or not, has no vote.", flag(m.Learner), "member", hex(m.ID))
		if m.ID == p.MemberID {
			continue
		}
		_, up := p.Peers.Active(m.ID)
		e.Gauge("etcd_network_known_peers", "Other members.", 1, "Local", me, "Remote", hex(m.ID))
		e.Gauge("etcd_network_active_peers", "Other members that are connected.", flag(up), "Local", me, "Remote", hex(m.ID))
	}
	e.Counter("etcd_network_peer_sent_bytes_total", "Bytes sent to other members.", float64(traffic.BytesSent), "To", "all")
	e.Counter("etcd_network_peer_received_bytes_total", "Bytes received from other members.", float64(traffic.BytesReceived), "From", "all")
	e.Counter("latchkey_peer_messages_sent_total", "Messages sent to other members.", float64(traffic.MessagesSent))
	e.Counter("latchkey_peer_messages_received_total", "Messages received from other members.", float64(traffic.MessagesReceived))
	e.Counter("latchkey_peer_messages_dropped_total", "Messages that could not be sent.", float64(traffic.Dropped))
	e.Counter("latchkey_peer_rejected_total", "Messages and connections that were refused.", float64(traffic.Rejected))
}

// collectSecurity reports refused connections and certificate expiry.
func (p *Parts) collectSecurity(e web.Emitter) {
	clients := p.ClientGate.Stats()
	monitors := p.MonitorGate.Stats()
	const refused = "latchkey_client_connections_refused_total"
	const help = "Connections of clients that were closed because too many were open."
	e.Counter(refused, help, float64(clients.Refused+monitors.Refused), "bound", "all")
	e.Counter(refused, help, float64(clients.RefusedHost+monitors.RefusedHost), "bound", "host")
	e.Counter("latchkey_client_handshakes_failed_total", "TLS handshakes of clients that failed, or were too slow.", float64(clients.Failed+monitors.Failed))
	e.Gauge("latchkey_client_handshakes", "TLS handshakes of clients in progress.", float64(clients.Handshakes+monitors.Handshakes))
	for _, c := range p.Certificates() {
		e.Gauge("latchkey_certificate_end_seconds", "When the certificate expires, in Unix time.", float64(c.At.Unix()), "for", c.Use)
	}
}

func (p *Parts) collectClients(e web.Emitter) {
	c := p.Clients.Traffic()
	budget := p.Budget.Stats()
	e.Gauge("latchkey_response_memory_bytes", "Memory that calls hold, from the request until the response is sent.", float64(budget.CallBytes))
	e.Gauge("latchkey_stream_memory_bytes", "Memory that open streams, watches and waiting calls hold.", float64(budget.StreamBytes))
	e.Counter("latchkey_responses_refused_total", "Calls, streams, watches and leases that admission control refused.", float64(budget.Refusals))
	e.Counter("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients.", float64(c.BytesReceived))
	e.Counter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients.", float64(c.BytesSent))
	e.Gauge("latchkey_client_connections", "Connections of clients.", float64(c.Connections))
	for _, m := range p.Registry.Stats() {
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

// collectTenants reports every series that names a user or a prefix.
func (p *Parts) collectTenants(e web.Emitter) {
	for _, a := range p.Budget.Largest() {
		e.Gauge("latchkey_account_memory_bytes", "Memory that each of the largest accounts holds.", float64(a.MemoryBytes), "user", a.User)
		e.Gauge("latchkey_account_watches", "Watches of each of the largest accounts.", float64(a.Watches), "user", a.User)
		e.Gauge("latchkey_account_leases", "Leases of each of the largest accounts, in the cluster.", float64(a.Leases), "user", a.User)
		e.Counter("latchkey_account_refusals_total", "Refusals of each of the largest accounts.", float64(a.Refusals), "user", a.User)
	}
	for _, q := range p.Store.Quotas() {
		emitQuota(e, q, "prefix", prefixLabel(q.Prefix))
	}
}

// collectFullestQuota reports the quota of which the largest share is used, without its prefix. The series have the same
// names as those of collectTenants, so that one alert rule serves both.
func (p *Parts) collectFullestQuota(e web.Emitter) {
	quotas := p.Store.Quotas()
	if len(quotas) == 0 {
		return
	}
	share := func(q state.Quota) float64 { return float64(q.Used) / float64(q.Limit) }
	fullest := slices.MaxFunc(quotas, func(a, b state.Quota) int { return cmp.Compare(share(a), share(b)) })
	emitQuota(e, fullest)
}

func emitQuota(e web.Emitter, q state.Quota, labels ...string) {
	e.Gauge("latchkey_prefix_quota_used_bytes", "What counts against the quota of a prefix.", float64(q.Used), labels...)
	e.Gauge("latchkey_prefix_quota_limit_bytes", "Quota of a prefix.", float64(q.Limit), labels...)
}

// prefixLabel returns a label value of its own for each prefix. One that is not UTF-8, or two that are equal, would fail the scrape.
func prefixLabel(prefix string) string {
	if utf8.ValidString(prefix) && !strings.HasPrefix(prefix, `"`) {
		return prefix
	}
	return strconv.Quote(prefix)
}

func (p *Parts) collectBackups(e web.Emitter) {
	if p.Backups == nil {
		return
	}
	st := p.Backups.Status()
	age := math.Inf(1)
	if st.Exists {
		age = st.Age.Seconds()
	}
	e.Gauge("latchkey_backup_age_seconds", "Age of this member's newest backup; +Inf if it has none.", age)
	e.Gauge("latchkey_backup_interval_seconds", "The configured time between backups.", p.BackupInterval.Seconds())
	e.Counter("latchkey_backup_failures_total", "Attempts to write a backup that failed.", float64(st.Failures))
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }
