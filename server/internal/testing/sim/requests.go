package sim

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/api"
	"github.com/latchkey-go/latchkey/server/internal/node"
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
	case errors.Is(err, node.ErrStale), errors.Is(err, api.ErrTooManyRequests):
		return notApplied
	case errors.Is(err, api.ErrTimeout), errors.Is(err, api.ErrTimeoutLeaderFailed):
		return unknown
	}
	return applied // any other error is the machine's
}

// request is a write's api.Completion.
type request struct {
	s        *sim
	deadline time.Duration // at which its client cancels it
	done     func(outcome, *state.Result)
}

// Done implements api.Completion.
func (r *request) Done(response proto.Message, err error) {
	r.done(outcomeOf(err), &state.Result{Response: response, Err: err})
}

// Gone implements api.Completion.
func (r *request) Gone() bool { return r.s.now > r.deadline }

func command(kind state.Kind, request any) state.Command {
	return state.Command{Kind: kind, Request: request}
}

// propose puts a command into the log. done is called at most once: not at all if the member dies.
func (n *member) propose(c state.Command, done func(outcome, *state.Result)) {
	s := n.s
	r := &request{s: s, deadline: never, done: done}
	if s.chance(0.5) {
		r.deadline = s.now + clientTimeout
	}
	if s.Mutant.is(AckEarly) {
		done(applied, nil)
		r.done = func(outcome, *state.Result) {}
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

// read asks for a linearizable read. serve is not called if the read fails.
func (n *member) read(serve func(*state.View)) {
	floor := n.s.oracle.index()
	answer := node.Callback(func(_ proto.Message, err error) {
		if err == nil {
			n.s.oracle.read(n, n.index(), floor)
			n.s.counts.Reads++
			n.countRead()
			serve(n.applied.View())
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

// renew has the member's leader renew a lease. done is not called if the call or its response is lost.
func (n *member) renew(id int64, sent time.Duration, done func(renewed bool)) {
	s := n.s
	if n.lead == 0 {
		done(false)
		return
	}
	leader := s.nodes[n.lead-1]
	s.net.call(n, leader, func() {
		leader.lessor.StartRenewal([]int64{id}, func(ttls []time.Duration, err error) {
			renewed := err == nil && ttls[0] > 0
			if renewed {
				s.counts.Renewals++
				s.oracle.renewed(id, sent)
			}
			s.net.call(leader, n, func() { done(renewed) })
		})
	})
}

// lessorNode is the node as the lessor sees it. It shows the oracle each decision to expire leases.
type lessorNode struct {
	*node.Node
	n *member
}

// ProposeInTerm implements lease.Node.
func (l lessorNode) ProposeInTerm(c state.Command, term uint64, to api.Completion) (node.Pending, error) {
	l.n.s.oracle.expiring(term, c.Request.(*state.ExpireLeases).IDs)
	if l.n.s.Mutant.is(ExpireUnfenced) {
		l.n.s.afterOn(l.n, 0, l.Flush)
		return l.Propose(c, to)
	}
	return l.Node.ProposeInTerm(c, term, to)
}

// ConfirmQuorum implements lease.Node.
func (l lessorNode) ConfirmQuorum(done func(index uint64, err error)) {
	switch l.n.s.Mutant {
	case RenewUnconfirmed:
		done(0, nil)
	case RenewWaitsForApply:
		if err := l.ConfirmTo(node.Callback(func(_ proto.Message, err error) { done(0, err) })); err != nil {
			done(0, err)
		}
		l.Flush()
	default:
		l.Node.ConfirmQuorum(done)
	}
}
