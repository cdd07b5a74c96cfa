package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// transferTimeoutBase, plus two election timeouts, is how long a leader tries to hand over.
const transferTimeoutBase = 3 * time.Second

var (
	errSoleVoter   = errors.New("no other member votes")
	errNoSuccessor = errors.New("too few voters are reachable")
)

// transfer is one leadership transfer with its retries. The loop advances it at each tick and change of leader.
type transfer struct {
	outcome
	// It has succeeded when the member to leads, or any other than from. Either may be 0.
	from, to uint64
	began    time.Time
	timeout  time.Duration
	attempts map[uint64]int // by member
	log      *slog.Logger
}

// StartHandOver moves leadership to another voter. The outcome is nil once another member leads.
func (n *Node) StartHandOver(reason string, done rpcresult.Completion) { n.handOver(reason, done) }

func (n *Node) handOver(reason string, done rpcresult.Completion) *outcome {
	return n.transfer(n.cfg.ID, 0, transferTimeoutBase+2*n.cfg.ElectionTimeout, reason, done)
}

// HandOver is StartHandOver, if this member leads, and reports whether another member has taken over.
func (n *Node) HandOver(ctx context.Context, reason string) bool {
	return n.Leading() && n.await(ctx, n.handOver(reason, nil)) == nil
}

// HandOverTo asks the given voter to take over from this member. It returns when another member leads, or after two
// election timeouts.
func (n *Node) HandOverTo(ctx context.Context, to uint64, reason string) {
	_ = n.await(ctx, n.transfer(n.cfg.ID, to, 2*n.cfg.ElectionTimeout, reason, nil)) // it is logged
}

// MoveLeader transfers leadership to the given voter, and returns once that leads.
func (n *Node) MoveLeader(ctx context.Context, to uint64) error {
	err := n.await(ctx, n.transfer(0, to, n.cfg.RequestTimeout, "a client asked", nil))
	if err != nil && ctx.Err() != nil {
		return rpcresult.ErrTimeoutLeaderTransfer
	}
	return err
}

// TakeOver asks the leader to hand over to this member. It returns when another member leads, or after two election
// timeouts.
func (n *Node) TakeOver(ctx context.Context, leader uint64) {
	_ = n.await(ctx, n.transfer(leader, n.cfg.ID, 2*n.cfg.ElectionTimeout, "the leader is being removed", nil)) // it is logged
}

func (n *Node) transfer(from, to uint64, timeout time.Duration, reason string, done rpcresult.Completion) *outcome {
	t := &transfer{
		outcome: newOutcome(done), from: from, to: to, began: n.cfg.Scheduler.Now(), timeout: timeout,
		attempts: make(map[uint64]int), log: n.cfg.Logger.With("reason", reason),
	}
	n.Do(func(*replica.Replica) {
		n.loop.transfers = append(n.loop.transfers, t)
		n.loop.advanceTransfers()
	})
	return &t.outcome
}

// advanceTransfers finishes the transfers that have succeeded or failed, and retries the others.
func (l *loop) advanceTransfers() {
	l.transfers = slices.DeleteFunc(l.transfers, func(t *transfer) bool {
		var err error
		st, took := l.r.Status(), l.cfg.Scheduler.Now().Sub(t.began)
		switch {
		case st.Leader != 0 && (st.Leader == t.to || t.from != 0 && st.Leader != t.from):
			t.log.Info("leadership transfer finished", "leader", hex(st.Leader), "took", took)
			t.finish(nil, nil, l.later)
		case t.finished.Load(): // its caller has gone
		case took >= t.timeout:
			err = rpcresult.ErrTimeoutLeaderTransfer
		case t.to == 0:
			err = t.toAnyVoter(l.r, st, l.cfg.connected)
		case t.attempts[t.to] == 0 || st.Role == replica.Leader && st.Transferee == 0:
			t.attempt(l.r, t.to)
		}
		if err != nil {
			if !errors.Is(err, errSoleVoter) {
				t.log.Warn("leadership transfer failed", "err", err)
			}
			t.finish(nil, err, l.later)
		}
		return t.finished.Load()
	})
}

// transferSyncs is how many syncs a successor may need before it asks for votes: the one under way, one for the last
// entries, one for its term, and one to spare.
const transferSyncs = 4

// prolongTransfers repeats at once an attempt that raft has just given up, if the successor may still be syncing. A proposal
// that passed between the two would make it lose its election. This member's last sync is the estimate for the successor's.
func (l *loop) prolongTransfers(now time.Time) {
	needed := transferSyncs * time.Duration(l.appender.times.lastSync.Load())
	if slices.ContainsFunc(l.transfers, func(t *transfer) bool { return now.Sub(t.began) < needed }) {
		l.advanceTransfers()
	}
}

// toAnyVoter starts the next attempt when raft has given up the last one, or its target is gone. It fails when no
// member is left that could take over. A member that has stepped down stays for the election, which may need its vote.
func (t *transfer) toAnyVoter(r *replica.Replica, st replica.Status, connected func(id uint64) bool) error {
	voters, _ := r.Configuration()
	all := len(voters)
	switch reachable := slices.DeleteFunc(voters, func(id uint64) bool { return !connected(id) }); {
	case all == 1:
		return errSoleVoter
	case len(reachable) < all/2:
		return errNoSuccessor
	case st.Role == replica.Leader && !slices.Contains(reachable, st.Transferee):
		if to := t.successor(st.Peers, reachable); to != 0 {
			t.attempt(r, to)
		}
	}
	return nil
}

func (t *transfer) attempt(r *replica.Replica, to uint64) {
	t.attempts[to]++
	t.log.Info("leadership transfer starts", "to", hex(to), "attempt", t.attempts[to])
	r.TransferLeader(to)
}

// successor picks, of the active voters that were tried least often, the one with the longest log; 0 for none.
func (t *transfer) successor(peers []replica.Peer, voters []uint64) uint64 {
	var best replica.Peer
	for _, p := range peers {
		if !p.RecentActive || !slices.Contains(voters, p.ID) {
			continue
		}
		tried, bestTried := t.attempts[p.ID], t.attempts[best.ID]
		if best.ID == 0 || tried < bestTried || tried == bestTried && p.Match > best.Match {
			best = p
		}
	}
	return best.ID
}
