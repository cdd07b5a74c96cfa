package server

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// requestTimeoutBase, plus two election timeouts, is how long a request may
// wait for the log, as in etcd.
const requestTimeoutBase = 5 * time.Second

// start returns once the member is loaded. It joins in the background.
func start(ctx context.Context, cfg Config) (*server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := refuseBesideEtcd(cfg); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	cfg.DataDir = anchored(cfg.DataDir)
	s := newServer(cfg)
	if err := s.openPorts(ctx); err != nil {
		return nil, err
	}
	rec, err := s.openDir(ctx)
	if err != nil {
		s.abandonStart(err)
		return nil, err
	}
	if err := s.assemble(rec); err != nil {
		s.abandonStart(err)
		if s.hub != nil { // the last step failed
			s.peers.Close()
		}
		return nil, errors.Join(err, s.api.closeAudit(), s.dir.Close())
	}
	s.run(summarize(rec))
	return s, nil
}

func newServer(cfg Config) *server {
	stopped, end := context.WithCancelCause(context.Background())
	return &server{
		cfg:            cfg,
		log:            cfg.Logger.With("member", cfg.Name),
		requestTimeout: requestTimeoutBase + 2*cfg.ElectionTimeout,
		lifecycle: lifecycle{
			loaded:   make(chan struct{}),
			ready:    make(chan struct{}),
			removal:  make(chan struct{}),
			stopping: make(chan struct{}),
			stopped:  stopped,
			end:      end,
			done:     make(chan struct{}),
		},
	}
}

// openPorts binds all ports, and serves those of clients and monitors.
func (s *server) openPorts(ctx context.Context) (err error) {
	s.security, err = loadSecurity(s.cfg, func() bool { return s.api.budget.HasUsers() }, s.log)
	if err != nil {
		return err
	}
	s.listeners, err = listen(ctx, s.cfg)
	if err != nil {
		return err
	}
	s.security.protect(s.listeners, s.cfg)
	if err := s.serveClientPorts(); err != nil {
		s.listeners.close()
		return err
	}
	return nil
}

// abandonStart closes the sockets of a member that cannot start.
func (s *server) abandonStart(err error) {
	s.end(err)
	s.api.close()
	s.listeners.close()
	s.workers.Wait()
}

// run starts the member's goroutines; shutdown ends them.
func (s *server) run(rec recovered) {
	s.cluster.StartRaft()
	s.scheduler.Start()
	s.attachMonitoring()
	close(s.loaded)
	s.workers.Go(s.checkpointer.Run)
	s.workers.Go(s.checkFiles)
	s.workers.Go(func() { s.checker.Run(s.stopped) })
	s.workers.Go(func() { s.quarantine.Run(s.stopped) })
	if s.backups != nil {
		s.workers.Go(func() { s.backups.Run(s.stopped) })
	}
	s.workers.Go(s.cluster.Run)
	s.workers.Go(s.api.budget.Run)
	s.workers.Go(s.join)
	s.workers.Go(s.drainWhenRemoved)
	s.workers.Go(func() { s.openWithoutQuorum(rec) })
	for i, l := range s.listeners.peer {
		s.workers.Go(func() { s.served(l, s.peers.Serve(l, endpoint.IsSecure(s.cfg.ListenPeerURLs[i]))) })
	}
	go s.shutdown()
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
		_, err := s.backend.Propose(s.stopped, state.Command{Kind: state.KindMember, Request: &me})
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
			s.api.open()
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

// recovered is what openWithoutQuorum needs to know of the data directory.
type recovered struct {
	committed uint64 // the index up to which the WAL is applied without a leader
	restored  bool   // it holds a snapshot, and has never run
}

func summarize(rec *datadir.Recovered) recovered {
	return recovered{committed: rec.CommitIndex(), restored: rec.Stored.Restored()}
}

// openWithoutQuorum opens the client ports of a member that has data and no quorum. It returns when they are open.
// rpc.Readiness then refuses every call but an inspection.
func (s *server) openWithoutQuorum(rec recovered) {
	for backoff.Sleep(s.stopped, s.cfg.ElectionTimeout) && !s.member.Joined() {
		if isClosed(s.node.Leaderless()) && s.hasData(rec) {
			s.log.Warn("no quorum: until it has joined, this member serves only status, snapshots and inspection")
			s.api.open()
			return
		}
	}
}

// hasData reports whether the store holds the cluster's data as of some time at which this member served it. A member
// that was interrupted while it first caught up has only a part, and its own publication is not in it.
func (s *server) hasData(rec recovered) bool {
	published := func(m state.Member) bool { return m.ID == s.identity.MemberID && len(m.ClientURLs) > 0 }
	return s.store.Applied() >= rec.committed && !s.checker.Alarmed() &&
		(rec.restored || slices.ContainsFunc(s.store.Members(), published))
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
