package server

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// Server is one running member. All methods are safe for concurrent use.
type Server struct {
	// Immutable after Start.
	cfg            Config
	log            *slog.Logger
	identity       wal.Identity
	requestTimeout time.Duration
	listeners      listeners
	dir            *datadir.Dir

	store     *store
	loop      *loop
	appender  *appender
	walReader *walReader
	applier   *applier
	keeper    *keeper
	lessor    *lessor
	peers     *peer.Transport
	hub       *watch.Hub
	front     fronts
	inProcess lazyClient
	safety    safety

	gauges
	life
}

// gauges are what others may know of the member without asking the loop.
type gauges struct {
	leader, term                        atomic.Uint64
	revision, compacted                 atomic.Int64
	liveBytes, historyBytes, leaseCount atomic.Int64
	liveAtAlarm                         atomic.Int64 // liveBytes when the NOSPACE alarm came on
	leadership                          leadership
	commits                             commitMonitor
	installed                           atomic.Int64 // received checkpoints
	belonging
	alarmsOn              atomic.Pointer[[]state.Alarm]
	accusations, pardoned atomic.Uint64 // see answerAccusation
	meters                meters
}

// life is how a member ends: stopped is cancelled, with the reason, by Stop,
// Kill or a fatal error; the janitor then ends everything and closes done.
type life struct {
	stopped  context.Context
	end      context.CancelCauseFunc
	graceful atomic.Bool
	stopOnce sync.Once
	stopping chan struct{} // closed when streams are to end
	ready    chan struct{} // closed once the member has joined and published its addresses
	checked  chan struct{} // closed once its data is not known to differ from the others'
	done     chan struct{} // closed when nothing of the member runs any more
	workers  sync.WaitGroup
	halt     chan struct{} // ends the workers; closed by the janitor
}

// Start starts a member and returns once it listens; Ready tells when it has
// joined its cluster. ctx bounds the start only. The errors are one line each
// and say what to change: a wrong field, an address in use, a data directory
// that is locked, foreign (ErrForeignDataDir) or damaged (ErrDamagedDataDir).
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := refuseBesideEtcd(cfg); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	s := &Server{cfg: cfg, log: cfg.Logger.With("member", cfg.Name)}
	s.requestTimeout = requestTimeoutBase + 2*cfg.ElectionTimeout
	s.stopped, s.end = context.WithCancelCause(context.Background())
	s.expulsion, s.expel = context.WithCancel(context.Background())
	s.ready, s.done, s.halt = make(chan struct{}), make(chan struct{}), make(chan struct{})
	s.stopping, s.checked = make(chan struct{}), make(chan struct{})
	s.leadership.init(leaderlessTimeouts * cfg.ElectionTimeout)

	if err := s.secureIt(); err != nil {
		return nil, err
	}
	var err error
	if s.listeners, err = listen(ctx, cfg); err != nil {
		return nil, err
	}
	s.guard(s.safety.gate, s.listeners.client, cfg.ListenClientURLs)
	s.guard(s.safety.gate, s.listeners.http, cfg.Web.ListenClientHTTPURLs)
	s.guard(s.safety.monitors, s.listeners.metrics, cfg.Web.ListenMetricsURLs)
	rec, err := s.open(ctx)
	if err != nil {
		s.listeners.close()
		return nil, err
	}
	if err := s.assemble(rec); err != nil {
		s.listeners.close()
		if s.hub != nil {
			s.hub.Close()
		}
		return nil, errors.Join(err, s.front.closeAudit(), s.dir.Close())
	}
	s.run()
	return s, nil
}

// requestTimeoutBase, plus two election timeouts, is how long a request may
// wait for the log, as in etcd.
const requestTimeoutBase = 5 * time.Second

// open opens the data directory, and bootstraps the member if it is new.
func (s *Server) open(ctx context.Context) (rec *datadir.Recovered, err error) {
	m := s.cfg.Membership
	if (m.Discovery.wanted() || m.DNS.wanted()) && datadir.HasMember(s.cfg.DataDir) {
		s.log.Info("discovery is not needed: this member has data", "data-dir", s.cfg.DataDir)
	}
	s.dir, rec, err = datadir.Open(datadir.Config{
		Path: s.cfg.DataDir, FS: s.cfg.files, ForceNewCluster: m.ForceNewCluster, Logger: s.log,
		Bootstrap: func() (datadir.Seed, error) { return s.birth(ctx) }, Founders: founders,
	})
	return rec, err
}

// assemble connects the parts; nothing runs yet.
func (s *Server) assemble(rec *datadir.Recovered) error {
	s.identity = s.dir.Identity
	s.meters.init(s)
	s.store = newStore(rec.Machine)
	if err := s.assembleAuth(); err != nil {
		return err
	}
	if err := s.openAudit(); err != nil {
		return err
	}
	s.lessor = newLessor(s, s.log)
	s.hub = watch.NewHub(watch.Config{
		Archive:     archive{s.dir.Checkpoint, s.store},
		WatchersMax: s.cfg.Limits.Watches, StreamWatchersMax: s.cfg.Limits.WatchesPerStream,
	},
		rec.Machine.History(), rec.Machine.CompactRevision())
	keep, err := parseRetention(s.cfg.AutoCompactionMode, s.cfg.AutoCompactionRetention)
	if err != nil {
		return err
	}
	s.keeper = &keeper{
		s: s, log: s.log, request: make(chan chan error), full: make(chan struct{}, 1),
		compact: compactor{keep: keep, historyBytes: historyBound(s.cfg)},
		store:   s.dir.Checkpoint,
	}
	s.acquaint = newAcquaintance(s)
	s.peers = peer.New(peer.Config{
		ID: s.dir.Identity.MemberID, ClusterID: s.dir.Identity.ClusterID,
		Handler: peerHandler{s}, OpenSnapshot: s.openSnapshot, Logger: s.log, Secure: s.peerSecure(),
		Standing: peer.Standing{Describe: s.describeMembers, Expelled: s.expelled, Stranger: s.acquaint.stranger},
		Versions: offeredVersions(s.cfg.Membership.MaxClusterVersion, rec.Machine.ClusterVersion()),
	})
	r, err := s.newReplica(rec)
	if err != nil {
		return fmt.Errorf("start replica: %w", err)
	}
	s.appender = &appender{
		inbox: newMailbox[*replica.Append](), log: s.dir.WAL, install: s.install,
		synced: func(work []*replica.Append) { s.loop.appended(work) }, fail: s.fail, stop: s.halt, done: make(chan struct{}),
		disk: diskWatch{epoch: time.Now(), took: s.meters.walSync.Observe},
	}
	s.applier = &applier{
		inbox: newMailbox[applyWork](), store: s.store, published: s.published, tokens: s.front.tokens.Follow,
		applied: func(a *replica.Apply) { s.loop.inbox.leave(input{applied: a}) }, took: s.meters.applyTook,
		fail: s.fail, stop: s.halt, done: make(chan struct{}),
	}
	s.walReader = s.newWALReader(s.dir.WAL)
	s.loop = newLoop(r, outputs{
		appender: s.appender, applier: s.applier, store: s.store,
		send: s.peers.Send, load: s.walReader.inbox.put, changed: s.leaderChanged, logLost: s.logLost,
		watched: func() bool { return s.hub.Stats().Watchers > 0 }, woke: func() bool { return s.hub.Woke() },
	}, s.cfg.HeartbeatInterval/ticksPerHeartbeat, s.log)
	s.loop.slowAfter = s.cfg.Checks.slowDisk
	s.loop.patience = uint64(s.requestTimeout / s.loop.tick)
	s.loop.suspect = suspicion{alive: s.alive}
	s.publishInitial(rec.Machine)
	s.unverified.Store(rec.IsFirstStart())
	s.logSettings(rec.Machine)
	return s.openFronts()
}

// ticksPerHeartbeat makes raft's clock finer than a heartbeat: followers draw
// their election timeouts in ticks, and with few to draw from they collide. A
// tick also costs an idle member a wake-up, which is most of what it costs at
// all.
const ticksPerHeartbeat = 2

// electionBackoffMax is the election timeout up to which failed elections double it.
const electionBackoffMax = 3200 * time.Millisecond

func (s *Server) newReplica(rec *datadir.Recovered) (*replica.Replica, error) {
	var origin [8]byte
	if _, err := rand.Read(origin[:]); err != nil {
		return nil, err
	}
	return replica.New(replica.Config{
		ID:              s.dir.Identity.MemberID,
		Origin:          binary.BigEndian.Uint64(origin[:]),
		ElectionTicks:   int(s.cfg.ElectionTimeout * ticksPerHeartbeat / s.cfg.HeartbeatInterval),
		HeartbeatTicks:  ticksPerHeartbeat,
		ElectionBackoff: int(electionBackoffMax / s.cfg.ElectionTimeout),
		CatchUpFromWAL:  true,
		Log:             rec.Log,
		MaxLogBytes:     catchUpBytes,
		PatienceTicks:   int(s.requestTimeout * ticksPerHeartbeat / s.cfg.HeartbeatInterval),
		BusyAppends:     max(2, int(2*s.cfg.HeartbeatInterval/ticksPerHeartbeat/deferMax)),
		Applied:         rec.Log.Snapshot.Index,
		Logger:          newRaftLogger(s.log),
	})
}

// catchUpBytes bounds the entries kept in memory for followers that are behind,
// beyond those that no checkpoint holds; one further behind is served from the WAL.
const catchUpBytes = 2 << 20

// publishInitial tells the parts what the recovered machine holds.
func (s *Server) publishInitial(m *state.Machine) {
	m.TakeLeaseEvents()
	s.adopt(m)
}

// run starts the member's goroutines; the janitor ends them.
func (s *Server) run() {
	go s.loop.run()
	go s.appender.run()
	go s.applier.run()
	s.loop.do(s.leadAlone)
	s.workers.Go(func() { s.keeper.run(s.halt) })
	s.workers.Go(func() { s.walReader.run(s.halt) })
	s.workers.Go(func() { s.lessor.run(s.halt) })
	s.workers.Go(func() { s.compareMembers(s.halt) })
	s.workers.Go(func() { s.watchDisk(s.halt) })
	s.workers.Go(func() { s.probe(s.halt) })
	s.workers.Go(func() { s.join() })
	s.workers.Go(s.checkFirstStart)
	s.workers.Go(func() { s.acquaint.run(s.halt) })
	for i, l := range s.listeners.peer {
		s.workers.Go(func() { s.servePeers(l, s.cfg.ListenPeerURLs[i]) })
	}
	for _, l := range s.listeners.client {
		s.workers.Go(func() { s.serve(s.front.clients, l) })
	}
	for _, l := range s.listeners.http {
		s.workers.Go(func() { s.serve(s.front.http, l) })
	}
	for _, l := range s.listeners.metrics {
		s.workers.Go(func() { s.serve(s.front.metrics, l) })
	}
	go s.janitor()
}

func (s *Server) serve(f *listener.Server, l net.Listener) {
	if !s.awaitInitialCheck() {
		_ = l.Close()
		return
	}
	if err := f.Serve(l); err != nil {
		s.fail(fmt.Errorf("serve %s: %w", l.Addr(), err))
	}
}

func (s *Server) servePeers(l net.Listener, url string) {
	serve := s.peers.ServePlain
	if isSecure(url) {
		serve = s.peers.Serve
	}
	if err := serve(l); err != nil {
		s.fail(fmt.Errorf("serve %s: %w", l.Addr(), err))
	}
}

// published follows each applied batch, on the applier's goroutine.
func (s *Server) published(b batchInfo) {
	if b.roster != nil {
		s.followMembers(b.roster)
	}
	s.revision.Store(b.revision)
	s.compacted.Store(b.compact)
	s.liveBytes.Store(b.live)
	s.historyBytes.Store(b.history)
	s.leaseCount.Store(int64(b.leaseCount))
	s.store.auth.tell() // before any event that came after a change
	s.meters.leases(b.leases)
	s.hub.Publish(b.events, b.compact)
	s.keeper.note(b.bytes)
	s.followAlarms(b)
	s.lessor.follow(b)
	s.commits.applied()
}

// fail ends the member at once: its disk can not be trusted any more. Nothing
// is flushed and nothing is acknowledged after it (R9).
func (s *Server) fail(err error) {
	s.log.Error("the member stops", "err", err)
	s.end(err)
}

// join publishes the member's name and addresses once there is a leader, and
// then reports it ready. It goes on as the upgrader.
func (s *Server) join() {
	me := state.Member{
		ID: s.identity.MemberID, Name: s.cfg.Name,
		ClientURLs: s.listeners.advertiseClients(s.cfg),
	}
	for {
		_, err := backend{s}.Propose(s.stopped, state.Command{Kind: state.KindMember, Request: &me})
		switch {
		case err == nil:
			if err := s.checkInitially(); err != nil {
				s.fail(err)
				return
			}
			upgrader := s.newUpgrader()
			upgrader.raise(s.stopped)
			close(s.ready)
			s.answerAccusation()
			upgrader.run(s.stopped)
			return
		case s.stopped.Err() != nil, errors.Is(err, state.ErrMemberNotFound): // it was removed, and ends soon
			return
		default:
			s.log.Warn("not joined yet", "err", err)
			s.pause(joinRetry)
		}
	}
}

// HasLeader reports whether the member knows a leader now.
func (s *Server) HasLeader() bool { return s.leader.Load() != 0 }

func (s *Server) leading() bool { return s.leader.Load() == s.identity.MemberID }
