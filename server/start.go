package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/backup"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// server holds the parts of one member. It implements [Server], and what the rpc services need.
type server struct {
	// Immutable after Start.
	cfg            Config
	log            *slog.Logger
	identity       wal.Identity
	requestTimeout time.Duration
	listeners      listeners
	dir            *datadir.Dir

	store        *node.Store
	scheduler    *node.Goroutines
	node         *node.Node
	cluster      *cluster.Cluster
	lessor       *lease.Lessor
	alarms       maintenance.Alarms
	quota        *maintenance.Quota
	checkpointer *maintenance.Checkpointer
	checker      *maintenance.Checker
	quarantine   *maintenance.Quarantine
	watchdog     *maintenance.Watchdog
	backups      *backup.Scheduler // nil if none are configured
	peers        *peer.Transport
	hub          *watch.Hub
	api          apiServers
	inProcess    lazyClient
	security     security

	metrics   metrics
	installed atomic.Int64 // snapshots of other members
	lifecycle
}

// lifecycle is how a member ends: stopped is cancelled, with the reason, by Stop,
// Kill or a fatal error; shutdown then ends everything and closes done.
type lifecycle struct {
	stopped   context.Context
	end       context.CancelCauseFunc
	graceful  atomic.Bool
	stopOnce  sync.Once
	drainOnce sync.Once
	removal   chan struct{} // closed when the member knows that it was removed
	stopping  chan struct{} // closed when streams are to end
	loaded    chan struct{} // closed once all parts exist; until then HTTP handlers must not use them
	ready     chan struct{} // closed once the member has joined and published its addresses
	done      chan struct{} // closed when nothing of the member runs any more
	workers   sync.WaitGroup
}

func start(ctx context.Context, cfg Config) (*server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := refuseBesideEtcd(cfg); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	s := &server{cfg: cfg, log: cfg.Logger.With("member", cfg.Name)}
	s.requestTimeout = requestTimeoutBase + 2*cfg.ElectionTimeout
	s.stopped, s.end = context.WithCancelCause(context.Background())
	s.loaded, s.ready = make(chan struct{}), make(chan struct{})
	s.removal, s.stopping, s.done = make(chan struct{}), make(chan struct{}), make(chan struct{})
	if err := s.loadSecurity(); err != nil {
		return nil, err
	}
	var err error
	if s.listeners, err = listen(ctx, cfg); err != nil {
		return nil, err
	}
	s.guard(s.security.gate, s.listeners.client, cfg.ListenClientURLs)
	s.guard(s.security.gate, s.listeners.http, cfg.Web.ListenClientHTTPURLs)
	s.guard(s.security.monitors, s.listeners.metrics, cfg.Web.ListenMetricsURLs)
	if err := s.serveClientPorts(); err != nil {
		s.listeners.close()
		return nil, err
	}
	rec, err := s.open(ctx)
	if err != nil {
		s.abandonStart(err)
		return nil, err
	}
	if err := s.assemble(rec); err != nil {
		s.abandonStart(err)
		if s.hub != nil { // the last step failed
			s.peers.Close()
			s.hub.Close()
		}
		return nil, errors.Join(err, s.api.closeAudit(), s.dir.Close())
	}
	s.run(summarize(rec))
	return s, nil
}

// abandonStart closes the sockets of a member that cannot start.
func (s *server) abandonStart(err error) {
	s.end(err)
	s.api.close()
	s.listeners.close()
	s.workers.Wait()
}

// requestTimeoutBase, plus two election timeouts, is how long a request may
// wait for the log, as in etcd.
const requestTimeoutBase = 5 * time.Second

// open opens the data directory, and bootstraps the member if it is new.
func (s *server) open(ctx context.Context) (rec *datadir.Recovered, err error) {
	m := s.cfg.Membership
	if (m.Discovery.wanted() || m.DNS.wanted()) && datadir.HasMember(s.cfg.DataDir) {
		s.log.Info("discovery is not needed: this member has data", "data-dir", s.cfg.DataDir)
	}
	s.dir, rec, err = datadir.Open(datadir.Config{
		Path: s.cfg.DataDir, FS: s.cfg.files, ListsPeers: s.cfg.listsPeers(), Force: s.forceCheck(ctx), Logger: s.log,
		Bootstrap: func(known []state.Member) (datadir.Seed, error) { return s.bootstrap(ctx, known) }, Founders: cluster.Founders,
		QuotaBytes: s.cfg.QuotaBytes,
	})
	if err != nil {
		return nil, err
	}
	if err := s.checkRestored(ctx, rec); err != nil {
		return nil, errors.Join(err, s.dir.Close())
	}
	return rec, nil
}

// run starts the member's goroutines; shutdown ends them.
func (s *server) run(rec recovered) {
	s.cluster.StartRaft()
	s.scheduler.Start()
	close(s.loaded)
	s.workers.Go(s.checkpointer.Run)
	s.workers.Go(func() { s.checker.Run(s.stopped) })
	s.workers.Go(func() { s.quarantine.Run(s.stopped) })
	if s.backups != nil {
		s.workers.Go(func() { s.backups.Run(s.stopped) })
	}
	s.workers.Go(s.cluster.Run)
	s.workers.Go(s.api.budget.Run)
	s.workers.Go(s.join)
	s.workers.Go(s.drainWhenRemoved)
	s.workers.Go(func() { s.admitOperators(rec) })
	for i, l := range s.listeners.peer {
		s.workers.Go(func() { s.served(l, s.peers.Serve(l, endpoint.IsSecure(s.cfg.ListenPeerURLs[i]))) })
	}
	go s.shutdown()
}

// served ends the member if a listener has failed.
func (s *server) served(l net.Listener, err error) {
	if err != nil {
		s.fail(fmt.Errorf("serve %s: %w", l.Addr(), err))
	}
}

// fail stops the member at once, after an error that it cannot recover from. Nothing
// is flushed and nothing is acknowledged after it.
func (s *server) fail(err error) {
	s.log.Error("stopping after a fatal error", "err", err, checkpoint.PanicStack(err))
	s.end(err)
}

// joinRetry is the pause before a member tries to join again.
const joinRetry = 20 * time.Millisecond

// join publishes the member's name and addresses once there is a leader, and
// then reports it ready. It then runs the cluster version upgrader.
func (s *server) join() {
	me := state.Member{
		ID: s.identity.MemberID, Name: s.cfg.Name,
		ClientURLs: s.listeners.advertiseClients(s.cfg), Nonce: rand.Uint64(),
	}
	if err := s.cluster.AwaitFounding(); err != nil {
		s.fail(err)
		return
	}
	for s.stopped.Err() == nil { // AwaitFounding also returns for a member that has ended, and that must not publish itself
		_, err := s.Propose(s.stopped, state.Command{Kind: state.KindMember, Request: &me})
		switch {
		case err == nil:
			if err := s.checker.CheckInitially(s.stopped); err != nil {
				if s.stopped.Err() == nil {
					s.fail(err)
				}
				return
			}
			s.cluster.RaiseVersion()
			close(s.ready)
			s.api.admit()
			s.checker.CheckAlarm()
			s.cluster.RunUpgrader()
			return
		case s.stopped.Err() != nil, errors.Is(err, state.ErrMemberNotFound): // it was removed, and ends soon
			return
		default:
			s.log.Warn("cannot join the cluster yet; retrying", "err", err)
			backoff.Sleep(s.stopped, joinRetry)
		}
	}
}
