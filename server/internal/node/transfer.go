package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// transferTimeoutBase, plus two election timeouts, is how long a leader tries to hand over.
const transferTimeoutBase = 3 * time.Second

var (
	errSoleVoter       = errors.New("no other member votes")
	errNoSuccessor     = errors.New("too few voters are reachable")
	errTransferTimeout = errors.New("no other member took over in time")
)

// HandOver moves leadership to another voter, if this member leads and there is one. It
// reports whether another member has taken over.
func (n *Node) HandOver(ctx context.Context, reason string) bool {
	if !n.Leading() {
		return false
	}
	ctx, cancel := context.WithTimeoutCause(ctx, transferTimeoutBase+2*n.cfg.ElectionTimeout, errTransferTimeout)
	defer cancel()
	defer context.AfterFunc(n.stopped, cancel)()
	t := &transfer{connected: n.connected, attempts: make(map[uint64]int), log: n.log.With("reason", reason)}
	retry := time.NewTicker(n.cfg.HeartbeatInterval)
	defer retry.Stop()
	for began := time.Now(); ; {
		changed := n.leadership.watch()
		if leader := n.leader.Load(); leader != 0 && leader != n.cfg.ID {
			t.log.Info("leadership transfer finished", "leader", hex(leader), "took", time.Since(began))
			return true
		}
		failed := make(chan error, 1)
		n.loop.do(func(r *replica.Replica) {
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

// MoveLeader transfers leadership to the given voter, and returns once that leads.
func (n *Node) MoveLeader(ctx context.Context, to uint64) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.RequestTimeout)
	defer cancel()
	again := time.NewTicker(n.cfg.ElectionTimeout) // raft has given up by then
	defer again.Stop()
	changed := n.leadership.watch()
	n.loop.do(func(r *replica.Replica) { r.TransferLeader(to) })
	for n.leader.Load() != to {
		select {
		case <-changed:
			changed = n.leadership.watch()
		case <-again.C:
			n.loop.do(func(r *replica.Replica) {
				if st := r.Status(); st.Role == replica.Leader && st.Transferee == 0 {
					r.TransferLeader(to)
				}
			})
		case <-ctx.Done():
			return rpc.ErrTimeoutLeaderTransfer
		case <-n.stopped.Done():
			return rpc.ErrStopped
		}
	}
	return nil
}

// TakeOver asks the leader to hand over to this member. It returns when another member leads, or after two election
// timeouts.
func (n *Node) TakeOver(ctx context.Context, leader uint64) {
	changed := n.leadership.watch()
	n.loop.do(func(r *replica.Replica) { r.TransferLeader(n.cfg.ID) })
	ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.ElectionTimeout)
	defer cancel()
	for id := n.leader.Load(); id == leader || id == 0; id = n.leader.Load() {
		select {
		case <-changed:
			changed = n.leadership.watch()
		case <-ctx.Done():
			return
		case <-n.stopped.Done():
			return
		}
	}
}
