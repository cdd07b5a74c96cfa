package sim

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// outcome is what a client is told of a write.
type outcome int

const (
	applied outcome = iota
	notApplied
	unknown
)

func outcomeOf(err error) outcome {
	switch {
	case errors.Is(err, node.ErrStale), errors.Is(err, rpcresult.ErrTooManyRequests):
		return notApplied
	case errors.Is(err, rpcresult.ErrTimeout), errors.Is(err, rpcresult.ErrTimeoutLeaderFailed):
		return unknown
	}
	return applied // any other error is the machine's
}

// request is a write's rpcresult.Completion.
type request struct {
	n        *member
	finish   func()
	deadline time.Duration // at which its client cancels it
	done     func(outcome, *state.Result)
}

func (n *member) newRequest(done func(outcome, *state.Result)) *request {
	return &request{n: n, finish: n.beginRequest(), deadline: never, done: done}
}

// Done implements rpcresult.Completion.
func (r *request) Done(response proto.Message, err error) {
	r.finish()
	if response, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		r.n.checkVisible(response.GetHeader().GetRevision())
	}
	r.done(outcomeOf(err), &state.Result{Response: response, Err: err})
}

// Gone implements rpcresult.Completion.
func (r *request) Gone() bool { return r.n.s.now > r.deadline }

func command(kind state.Kind, request any) state.Command {
	return state.Command{Kind: kind, Request: request}
}

// propose puts a command into the log. done is called at most once: not at all if the member dies.
func (n *member) propose(c state.Command, done func(outcome, *state.Result)) {
	s := n.s
	r := n.newRequest(done)
	if s.chance(0.5) {
		r.deadline = s.now + clientTimeout
	}
	if s.Mutant.is(AckEarly) {
		done(applied, nil)
		r.done = func(outcome, *state.Result) {}
	}
	if s.chance(0.03) {
		n.proposeAndWait(c, r)
		return
	}
	if _, err := n.driver.Propose(c, r); err != nil {
		s.violate("ack", "member %d refuses a proposal: %v", n.id, err)
	}
	if s.chance(0.9) {
		n.driver.Flush()
	} else { // a connection's reader has more to read first
		s.afterOn(n, s.around(50*time.Microsecond), n.driver.Flush)
	}
}

// proposeAndWait proposes without a Completion, as a handler with its own goroutine does. Pending.Wait blocks for real, so
// it is called only when the outcome is known or the client has gone.
func (n *member) proposeAndWait(c state.Command, r *request) {
	pending, err := n.driver.Propose(c, nil)
	if err != nil {
		n.s.violate("ack", "member %d refuses a proposal: %v", n.id, err)
	}
	known := func() bool { return len(pending.Done()) > 0 }
	n.when(func() bool { return known() || r.Gone() }, func() {
		ctx, cancel := context.WithCancelCause(context.Background())
		defer cancel(nil)
		if !known() {
			cancel(rpcresult.ErrTimeout)
		}
		r.Done(pending.Wait(ctx))
	})
}

// read asks for a linearizable read. serve is not called if the read fails.
func (n *member) read(serve func(*state.View)) {
	n.countOldLeader()
	floor := n.s.oracle.index()
	finish := n.beginRequest()
	n.readsBegun++
	answer := node.Callback(func(_ proto.Message, err error) {
		finish()
		n.readsEnded++
		if err == nil {
			n.s.oracle.read(n, n.index(), floor)
			n.s.counts.Reads++
			n.countRead()
			serve(n.view())
		}
	})
	if n.s.Mutant.is(UnconfirmedReads) {
		answer(nil, nil)
		return
	}
	if err := n.driver.ConfirmTo(answer); err != nil {
		n.s.violate("read", "member %d refuses a read: %v", n.id, err)
	}
	n.driver.ConfirmQuorum(func(index uint64, err error) { // in the same round, to see its index
		if err == nil {
			n.s.oracle.read(n, index, floor)
		}
	})
}

// view returns the store's view, which must have all that the member has applied.
func (n *member) view() *state.View {
	view, ok := n.applied.TryView()
	if !ok || view.Revision() != n.mach.Revision() {
		n.s.violate("read", "member %d has no view of its revision %d", n.id, n.mach.Revision())
	}
	n.checkVisible(view.Revision())
	return view
}

// handle runs a call that blocks, as a gRPC handler does. Under faults, most clients give up after a while.
func (n *member) handle(call func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	if n.s.faulty && n.s.chance(0.8) {
		n.s.after(n.s.around(clientTimeout), cancel)
	}
	finish := n.beginRequest()
	n.spawn(func() {
		defer cancel()
		call(ctx)
		finish()
	})
}

// beginRequest counts a request as open until finish is called, which must happen exactly once.
func (n *member) beginRequest() (finish func()) {
	n.openRequests++
	finished := false
	return func() {
		if finished {
			n.s.violate("ack", "member %d completes a request twice", n.id)
		}
		finished = true
		n.openRequests--
	}
}

// checkVisible requires that reads and watches have a revision before a client receives a response with it.
func (n *member) checkVisible(revision int64) {
	if n.applied.Revision() < revision || n.hub.Revision() < revision {
		n.s.violate("published", "member %d responds with revision %d while reads are at %d and watches at %d",
			n.id, revision, n.applied.Revision(), n.hub.Revision())
	}
}

// renew makes one attempt to have the member's leader renew a lease. done is not called if the call or its response is lost.
func (n *member) renew(id int64, done func(renewed bool)) {
	s := n.s
	if n.lead == 0 {
		done(false)
		return
	}
	leader := s.nodes[n.lead-1]
	s.net.call(n, leader, func() {
		call := s.oracle.leases.beginCall()
		term := leader.term
		finish := leader.beginRenewal(id)
		leader.lessor.StartRenewal([]int64{id}, func(ttls []time.Duration, err error) {
			finish(false)
			if err == nil && leader.term != term {
				s.violate("lease", "member %d responds in term %d to a renewal of term %d", leader.id, leader.term, term)
			}
			if err == nil {
				s.oracle.leases.renewed(call, id, ttls[0])
			}
			s.net.call(leader, n, func() { done(err == nil && ttls[0] > 0) })
		})
	})
}
