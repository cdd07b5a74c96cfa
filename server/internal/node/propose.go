package node

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// ErrStale is the outcome of a proposal that is not in the log and never will be, because its term has passed.
var ErrStale = errors.New("decided in a term that has passed")

// ErrNotLeading means that this member cannot answer as the leader now.
var ErrNotLeading = errors.New("not leading")

// Pending is a proposal whose outcome one goroutine waits for, through either Wait or Done.
type Pending interface {
	// Wait returns the response once the command is applied here. If ctx ends first the outcome is unknown.
	Wait(ctx context.Context) (proto.Message, error)
	// Done delivers one value when the outcome is known.
	Done() <-chan struct{}
}

// Propose sends c through the log, again in a later term if a change of leader drops it. With a nil to, the caller
// waits on the result. Otherwise to gets the outcome, and the caller must call Flush after its last proposal.
func (n *Node) Propose(c state.Command, to rpcresult.Completion) (Pending, error) {
	data, err := c.Encode()
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	if len(data) > n.cfg.CommandLimit() {
		return nil, rpcresult.ErrRequestTooLarge
	}
	w := newWaiter(c, data, to)
	w.proposal.Change, w.proposal.Deferrable = confChange(c), n.deferrable(c)
	return w, n.loop.enter(input{propose: w}, to != nil)
}

// ProposeOnce proposes a decision of the leader without waiting. A change of leader may drop it.
func (n *Node) ProposeOnce(c state.Command) error {
	data, err := c.Encode()
	if err != nil {
		return err
	}
	w := newWaiter(c, data, nil)
	w.once = true
	return n.loop.enter(input{propose: w}, false)
}

// ProposeInTerm proposes a command that takes effect in the given term or not at all (ErrStale). It does not run the
// loop, so the caller may hold a lock that a hook needs. With a nil to, the caller waits on the result.
func (n *Node) ProposeInTerm(c state.Command, term uint64, to rpcresult.Completion) (Pending, error) {
	data, err := c.Encode()
	if err != nil {
		return nil, err
	}
	w := newWaiter(c, data, to)
	w.once, w.proposal.Term, w.proposal.Change = true, term, confChange(c)
	defer n.loop.inbox.signal()
	return w, n.loop.enter(input{propose: w}, true)
}

// Flush starts the work on everything that was proposed or read with a Completion, as one batch.
func (n *Node) Flush() {
	if n.loop.inbox.isDue() {
		n.loop.tryRun()
	}
}

// ConfirmTo is Confirm for a caller that does not wait. Flush must follow.
func (n *Node) ConfirmTo(to rpcresult.Completion) error {
	r := newOutcome(to)
	return n.loop.enter(input{read: &r}, true)
}

// Confirm returns once this member has applied all that was committed before
// the call, and, on the leader, once a quorum has said that it still leads.
func (n *Node) Confirm(ctx context.Context) error {
	r := newOutcome(nil)
	if err := n.loop.enter(input{read: &r}, false); err != nil {
		return err
	}
	if err := n.cfg.Scheduler.Wait(ctx, r.done); err != nil {
		return err
	}
	return r.err
}

// ConfirmQuorum is Confirm without the wait for this member's disk and applier. done, which must not block, gets the
// index that Confirm would wait for.
func (n *Node) ConfirmQuorum(done func(index uint64, err error)) {
	r := new(quorumCheck)
	r.to = Callback(func(_ proto.Message, err error) { done(r.index, err) })
	if err := n.loop.enter(input{check: r}, false); err != nil {
		done(0, err)
	}
}

// deferrable reports whether c requests a lock for which two others are already queued. The leader may delay it:
// committed alone, it would hold up the release that is on its way.
func (n *Node) deferrable(c state.Command) bool {
	txn, _ := c.Request.(*pb.TxnRequest)
	line := state.JoinsLine(txn)
	if line == nil || !n.store.mu.TryLock() { // a connection's reader does not wait for the applier
		return false
	}
	defer n.store.mu.Unlock()
	return n.store.machine.InLine(line) >= 2
}

// confChange returns the step of raft's configuration that goes with a command,
// nil for none.
func confChange(c state.Command) *raftpb.ConfChange {
	change, ok := c.Request.(*state.MemberChange)
	if !ok {
		return nil
	}
	typ := raftpb.ConfChangeAddNode
	switch {
	case c.Kind == state.KindMemberUpdate:
		return nil
	case c.Kind == state.KindMemberRemove:
		typ = raftpb.ConfChangeRemoveNode
	case c.Kind == state.KindMemberAdd && change.Learner:
		typ = raftpb.ConfChangeAddLearnerNode
	}
	return &raftpb.ConfChange{Type: typ.Enum(), NodeId: &change.ID}
}

// Status returns raft's state.
func (n *Node) Status(ctx context.Context) (replica.Status, error) {
	return query(ctx, n, (*replica.Replica).Status)
}

// query returns what f returns in the loop.
func query[T any](ctx context.Context, n *Node, f func(*replica.Replica) T) (result T, err error) {
	answer := make(chan T, 1)
	n.Do(func(r *replica.Replica) { answer <- f(r) })
	select {
	case result = <-answer:
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-n.stopped.Done():
		err = rpcresult.ErrStopped
	}
	return result, err
}
