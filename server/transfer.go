package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// transferTimeoutBase, plus two election timeouts, is how long a leader tries to hand over.
const transferTimeoutBase = 3 * time.Second

var (
	errSoleVoter       = errors.New("no other member votes")
	errNoSuccessor     = errors.New("too few voters are reachable")
	errTransferTimeout = errors.New("no other member took over in time")
)

// handOver moves leadership to another voter, if this member leads and there is one. It
// reports whether another member has taken over.
func (s *Server) handOver(ctx context.Context, reason string) bool {
	if !s.leading() {
		return false
	}
	ctx, cancel := context.WithTimeoutCause(ctx, transferTimeoutBase+2*s.cfg.ElectionTimeout, errTransferTimeout)
	defer cancel()
	defer context.AfterFunc(s.stopped, cancel)()
	t := &transfer{connected: s.alive, attempts: make(map[uint64]int), log: s.log.With("reason", reason)}
	retry := time.NewTicker(s.cfg.HeartbeatInterval)
	defer retry.Stop()
	for began := time.Now(); ; {
		changed := s.leadership.watch()
		if leader := s.leader.Load(); leader != 0 && leader != s.identity.MemberID {
			t.log.Info("leadership transfer finished", "leader", hex(leader), "took", time.Since(began))
			return true
		}
		failed := make(chan error, 1)
		s.loop.do(func(r *replica.Replica) {
			if err := t.advance(r); err != nil {
				failed <- err
			}
		})
		var err error
		select {
		case <-changed:
		case <-retry.C:
		case err = <-failed:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		if errors.Is(err, errSoleVoter) {
			return false
		}
		if err != nil {
			t.log.Warn("leadership transfer failed", "err", err)
			return false
		}
	}
}

// transfer is one leadership transfer with its retries. Only the loop calls its methods.
type transfer struct {
	connected func(id uint64) bool
	attempts  map[uint64]int // by member
	log       *slog.Logger
}

// advance starts the next attempt when raft has given up the last one, or its target is
// gone. It fails when no member is left that could take over. A member that has stepped
// down stays for the election, which may need its vote.
func (t *transfer) advance(r *replica.Replica) error {
	voters, _ := r.Configuration()
	if len(voters) == 1 {
		return errSoleVoter
	}
	reachable := 0
	for _, id := range voters {
		if t.connected(id) {
			reachable++
		}
	}
	if reachable < len(voters)/2 {
		return errNoSuccessor
	}
	st := r.Status()
	if st.Role != replica.Leader || st.Transferee != 0 && t.connected(st.Transferee) {
		return nil
	}
	if to := t.successor(st.Peers); to != 0 {
		t.attempts[to]++
		t.log.Info("leadership transfer starts", "to", hex(to), "attempt", t.attempts[to])
		r.TransferLeader(to)
	}
	return nil
}

// successor picks, of the active voters that were tried least often, the one with the
// longest log; 0 for none.
func (t *transfer) successor(peers []replica.Peer) uint64 {
	var best replica.Peer
	for _, p := range peers {
		if !p.RecentActive || p.Learner || !t.connected(p.ID) {
			continue
		}
		tried, bestTried := t.attempts[p.ID], t.attempts[best.ID]
		if best.ID == 0 || tried < bestTried || tried == bestTried && p.Match > best.Match {
			best = p
		}
	}
	return best.ID
}
