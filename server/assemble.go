package server

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/audit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/backend"
	"github.com/latchkey-go/latchkey/server/internal/backup"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/metrics"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// server holds the parts of one member. It implements [Server]. No part is replaced after Start.
type server struct {
	cfg            Config
	log            *slog.Logger
	requestTimeout time.Duration
	lifecycle

	// These exist when the ports open.
	security  *security
	listeners listeners
	api       apiServers
	health    backend.Health
	metrics   *metrics.Metrics

	// These exist once loaded is closed.
	dir          *datadir.Dir
	identity     wal.Identity
	store        *node.Store
	scheduler    *node.Goroutines
	peers        *peer.Transport
	node         *node.Node
	cluster      *cluster.Cluster
	lessor       *lease.Lessor
	alarms       maintenance.Alarms
	quota        *maintenance.Quota
	checkpointer *maintenance.Checkpointer
	defragmenter *maintenance.Defragmenter
	checker      *maintenance.Checker
	quarantine   *maintenance.Quarantine
	backups      *backup.Scheduler // nil if none are configured
	watchdog     *maintenance.Watchdog
	hub          *watch.Hub
	member       *backend.Member
	backend      *backend.Store

	inProcess lazyClient
	installed atomic.Int64 // snapshots from a leader
}

// assemble connects the parts. Only the watch hub and the connections to the peers run afterwards.
//
// Parts call each other in both directions. A part reaches one that is made after it through a function that reads the
// field of s only when it is called.
func (s *server) assemble(rec *datadir.Recovered) error {
	s.identity = s.dir.Identity
	s.store = node.NewStore(rec.Machine)
	s.scheduler = node.NewGoroutines(s.cfg.now)
	if err := s.assembleTokens(); err != nil {
		return err
	}
	if err := s.openAudit(); err != nil {
		return err
	}
	s.peers = peer.New(peer.Config{
		ID: s.identity.MemberID, ClusterID: s.identity.ClusterID,
		Handler: peerHandler{s}, OpenSnapshot: s.openSnapshot, Logger: s.log, Network: s.peerNetwork(),
		CheckCommits: func(ctx context.Context) error { return s.node.CheckCommits(ctx) },
		Describe:     func(ctx context.Context, asker uint64) ([]byte, error) { return s.cluster.Describe(ctx, asker) },
		Introduced:   func(d peer.Description) { s.cluster.Introduced(d) },
		Verify:       func(ctx context.Context, id uint64, refusal error) error { return s.cluster.Verify(ctx, id, refusal) },
		UnknownPeer:  func(id uint64) { s.cluster.NoteUnknown(id) },
		Versions:     cluster.OfferedVersions(s.cfg.Membership.MaxClusterVersion, rec.Machine.ClusterVersion()),
	})
	if err := s.assembleNode(rec.Log); err != nil {
		return err
	}
	s.assembleCluster(rec)
	s.lessor = lease.NewLessor(lease.Config{
		MemberID: s.identity.MemberID, Node: s.node, Store: s.store, Call: s.peers.Call, Scheduler: s.scheduler,
		RequestTimeout: s.requestTimeout, ElectionTimeout: s.cfg.ElectionTimeout,
		Stopped: s.stopped.Done(),
	})
	if err := s.assembleMaintenance(); err != nil {
		return err
	}
	s.hub = watch.NewHub(watch.Config{
		Scheduler: s.scheduler, Archive: s.checkpointer.Archive(), StreamWatchersMax: s.cfg.Limits.WatchesPerStream,
	}, rec.Machine.History(), rec.Machine.CompactRevision())
	s.assembleBackend()

	rec.Machine.TakeLeaseEvents()
	s.adopt(rec.Machine)
	s.logSettings(rec.Machine)
	return s.assembleAPI()
}

func (s *server) assembleTokens() (err error) {
	s.api.tokens, err = auth.NewTokens(auth.Config{
		Spec:        s.cfg.Auth.Token,
		ClusterID:   s.identity.ClusterID,
		TTL:         s.cfg.Auth.TokenTTL,
		Incarnation: s.confirmedIdentity,
		Joined:      func() bool { return isClosed(s.ready) },
		Logger:      s.log,
	})
	return err
}

// confirmedIdentity returns the cluster's identity, or zero while this member is not sure of it.
func (s *server) confirmedIdentity() uint64 {
	if r := s.dir.Guard.Record(); r.Confirmed() {
		return uint64(r.ID)
	}
	return 0
}

// openAudit opens the audit log, if one is configured.
func (s *server) openAudit() (err error) {
	if s.cfg.Audit.File == "" {
		return nil
	}
	s.api.audit, err = audit.Open(audit.Config{
		File:   s.cfg.Audit.File,
		Reads:  s.cfg.Audit.Reads,
		Who:    func(ctx context.Context) string { return s.api.guard.Who(ctx) },
		Logger: s.log,
	})
	return err
}

func (s *server) assembleNode(log replica.Recovered) (err error) {
	s.node, err = node.New(s.stopped, node.Config{
		ID: s.identity.MemberID, Log: log, Store: s.store, WAL: s.dir.WAL, Transport: s.peers, Scheduler: s.scheduler,
		HeartbeatInterval: s.cfg.HeartbeatInterval, ElectionTimeout: s.cfg.ElectionTimeout, RequestTimeout: s.requestTimeout,
		SlowWrite: s.cfg.Checks.slowDisk, CommandLimit: s.commandLimit, Apply: s.metrics.Latencies.Apply, Logger: s.log,
		Hooks: node.Hooks{
			Lead:    func(term uint64) { s.lessor.Lead(term) },
			Watched: func() bool { return s.hub.Stats().Watchers > 0 },
			LogLost: func(err error) { s.cluster.LogLost(err) },

			AuthEvents: s.api.tokens.Follow, Applied: s.applied, Install: s.install, Fail: s.fail,
			SyncTook: s.metrics.WALSync.Observe, ApplyTook: s.metrics.ApplyTook,
			SlowWrite: func(w node.SlowWrite) { s.watchdog.Observe(w) },
		},
	}.WithGuard(s.dir.Guard))
	return err
}

// commandLimit is the size of the largest command that every member can receive.
func (s *server) commandLimit() int {
	if s.cluster.Version() < state.ClusterVersion2 {
		return min(s.cfg.MaxRequestBytes, peer.MaxCommandBytesV1)
	}
	return s.cfg.MaxRequestBytes
}

func (s *server) assembleCluster(rec *datadir.Recovered) {
	m := s.cfg.Membership
	seed := identity.View{Members: rec.Machine.Members()}.Member(s.identity.MemberID)
	settings := identity.Settings{Name: s.cfg.Name, PeerURLs: seed.PeerURLs, JoinOnly: rec.Stored.Lost, WaitForAll: m.waitsForAllFounders()}
	s.cluster = cluster.New(s.stopped, cluster.Config{
		Identity: s.identity, Guard: s.dir.Guard, InitialCluster: s.cfg.InitialCluster, Stored: rec.Stored, Settings: settings,
		StartIndex: rec.LastIndex(), StartCommit: rec.CommitIndex(), PeerIndexes: s.dir,
		ListsPeers: s.cfg.listsPeers(), PeersBound: s.cfg.Sockets.Peer != nil, NewPeerAddress: s.cfg.hasNewPeerAddress(),
		LooseReconfigCheck: m.LooseReconfigCheck, MaxLearners: m.MaxLearners, MaxVersion: m.MaxClusterVersion,
		RequestTimeout: s.requestTimeout, ElectionTimeout: s.cfg.ElectionTimeout,
		Node: s.node, Leadership: s.node, Store: s.store, Transport: s.peers, Network: s.peerNetwork(),
		Propose: s.propose, ProposeAsMember: s.proposeAsMember, DataLost: s.refuseLostData, Logger: s.log,
		RecordRemoval: s.recordRemoval, Removed: s.removed, Fail: s.fail, FallBack: s.fallBack,
		RoundTrip: s.metrics.RoundTripTook,
	})
}

func (s *server) assembleMaintenance() error {
	retention, err := maintenance.ParseRetention(s.cfg.AutoCompactionMode, s.cfg.AutoCompactionRetention)
	if err != nil {
		return err
	}
	checks := s.cfg.Checks
	s.quota = maintenance.NewQuota(maintenance.QuotaConfig{
		MemberID: s.identity.MemberID, Bytes: s.cfg.QuotaBytes, Hold: checks.hold,
		Node: s.node, Store: s.store, Alarms: &s.alarms, ClusterVersion: s.cluster.Version, Logger: s.log,
	})
	compactor := maintenance.NewCompactor(maintenance.CompactorConfig{
		Retention: retention, HistoryBytes: historyLimit(s.cfg), Node: s.node, Store: s.store, Quota: s.quota, Logger: s.log,
	})
	s.checkpointer = maintenance.NewCheckpointer(maintenance.CheckpointerConfig{
		File: s.dir.Checkpoint, Store: s.store, Machine: datadir.StateConfig(), Compactor: compactor, Quota: s.quota,
		Checkpointed: func(at replica.Snapshot) {
			fileBytes, _ := s.dir.Checkpoint.Size()
			s.node.Checkpointed(at, fileBytes)
			s.api.budget.Checkpointed(at.Index)
		},
		OnInterval: func() { s.hub.Age() },
		SaveTook:   s.metrics.CheckpointCommit.Observe, Fail: s.fail, Stopped: s.stopped.Done(),
	})
	s.defragmenter = maintenance.NewDefragmenter(maintenance.DefragmenterConfig{
		File: s.dir.Checkpoint, Store: s.store, Confirm: s.node.Confirm,
		WaitCompacted: func(ctx context.Context, revision int64) error { return s.backend.WaitCompacted(ctx, revision) },
		Took:          s.metrics.Defragment.Observe, Stopped: s.stopped, Logger: s.log,
	})
	s.checker = maintenance.NewChecker(maintenance.CheckerConfig{
		MemberID: s.identity.MemberID, Interval: checks.every, HashInterval: checks.CorruptInterval, Initial: checks.InitialCorrupt,
		RequestTimeout: s.requestTimeout, Node: s.node, Propose: s.propose, Call: s.peers.Call,
		Store: s.store, Alarms: &s.alarms, Checkpointer: s.checkpointer, Damage: s.dir.Checkpoint.Damage,
		Ready: s.ready, Fail: s.fail, Logger: s.log,
	})
	s.quarantine = maintenance.NewQuarantine(maintenance.QuarantineConfig{
		MemberID: s.identity.MemberID, Interval: checks.every, File: s.dir.Checkpoint, Node: s.node, Alarms: &s.alarms, Logger: s.log,
	})
	s.backups = s.newBackups()
	s.watchdog = maintenance.NewWatchdog(maintenance.WatchdogConfig{
		HandOver: s.node.StartHandOver, SlowWrite: checks.slowDisk, StallTimeout: checks.StallTimeout,
		Now: s.cfg.now, Fail: s.fail, Logger: s.log,
	})
	return nil
}

func (s *server) assembleBackend() {
	name := commonName
	if !s.cfg.ClientTLS.ClientCertAuth {
		name = func(context.Context) string { return "" }
	}
	users := &backend.Auth{State: s.store, Raft: s.node}
	s.api.guard = rpc.NewGuard(users, s.api.tokens, s.cfg.requestLimits(), name, s.log)
	s.member = backend.NewMember(backend.MemberConfig{
		ClusterID:      s.identity.ClusterID,
		MemberID:       s.identity.MemberID,
		Raft:           s.node,
		Cluster:        s.cluster,
		State:          s.store,
		Hub:            s.hub,
		Joined:         s.ready,
		Stopping:       s.stopping,
		Stopped:        s.stopped,
		QuotaBytes:     s.cfg.QuotaBytes,
		CheckpointSize: s.dir.Checkpoint.Size,
		Certificates:   s.security.expiries,
		Backups:        s.backups,
		BackupInterval: s.cfg.Backups.Interval,
	})
	s.backend = backend.NewStore(backend.StoreConfig{
		Log:            s.node,
		State:          s.store,
		Guard:          s.api.guard,
		Quota:          s.quota,
		SaveCheckpoint: s.checkpointer.Save,
		ClusterVersion: s.cluster.Version,
		FillHeader:     s.member.FillHeader,
	})
}

// propose and proposeAsMember are for the parts that are made before the backend.
func (s *server) propose(ctx context.Context, c state.Command) (proto.Message, error) {
	return s.backend.Propose(ctx, c)
}

func (s *server) proposeAsMember(ctx context.Context, c state.Command) (proto.Message, error) {
	return s.backend.ProposeAsMember(ctx, c)
}

// attachMonitoring gives the parts to the probes and the metrics, which have been served without them.
func (s *server) attachMonitoring() {
	s.health.Attach(backend.HealthConfig{
		MemberID:         s.identity.MemberID,
		Member:           s.member,
		State:            s.store,
		Log:              s.node,
		Alarms:           s.alarms.List,
		CheckpointDamage: s.dir.Checkpoint.Damage,
		FoundingWait:     s.cluster.FoundingWait,
	})
	s.metrics.Attach(metrics.Parts{
		MemberID:       s.identity.MemberID,
		Node:           s.node,
		Cluster:        s.cluster,
		Peers:          s.peers,
		Installed:      s.installed.Load,
		Store:          s.store,
		Reads:          s.backend.Reads,
		Lessor:         s.lessor,
		Hub:            s.hub,
		WAL:            s.dir.WAL,
		Checkpoint:     s.dir.Checkpoint,
		Defragmenter:   s.defragmenter,
		Alarms:         &s.alarms,
		Quota:          s.quota,
		QuotaBytes:     s.cfg.QuotaBytes,
		Checker:        s.checker,
		Watchdog:       s.watchdog,
		Backups:        s.backups,
		BackupInterval: s.cfg.Backups.Interval,
		Clients:        s.api.clients,
		ClientGate:     s.security.gate,
		MonitorGate:    s.security.monitors,
		Certificates:   s.security.expiries,
		Budget:         s.api.budget,
		Registry:       s.api.registry,
		Audit:          s.api.audit,
	})
}

// applied passes each applied batch to the parts that follow the machine.
func (s *server) applied(b node.Batch) {
	if b.Membership != nil {
		s.cluster.Follow(b.Membership)
	}
	s.metrics.CountLeases(b.Leases)
	s.hub.Publish(b.Events, b.Compact)
	s.checkpointer.NoteApplied(b.Bytes)
	if s.alarms.Follow(b, s.log) {
		s.checker.CheckAlarm()
	}
	s.lessor.Follow(b)
}
