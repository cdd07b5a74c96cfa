package sim

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

var errCallFailed = errors.New("sim: the call to a peer has failed")

// lessorState is what the simulator has seen of a process's lessor.
type lessorState struct {
	grantedAt  map[int64]time.Duration // when the member applied the grant of each lease
	renewing   map[int64]int           // the renewals that may still reach its clock
	renewedAt  map[int64]time.Duration // when the last of the others ended
	promotedIn uint64                  // the last term in which the member, as the leader, has applied an entry
	promotedAt time.Duration           // when it first did
	proposing  int                     // expiries that wait for their outcome
	overdue    []*grant                // at the last audit; nil if an expiry was proposed since
}

func newLessorState() lessorState {
	return lessorState{
		grantedAt: make(map[int64]time.Duration), renewing: make(map[int64]int), renewedAt: make(map[int64]time.Duration),
	}
}

// promoted reports whether the member leads, and has applied all entries of earlier terms.
func (n *member) promoted() bool { return n.leads() && n.leases.promotedIn == n.term }

// beginRenewal notes that the member's clock may extend the leases until finish is called. If the caller may have abandoned
// the renewal, that lasts for the rest of the member's leadership.
func (n *member) beginRenewal(ids ...int64) (finish func(abandoned bool)) {
	for _, id := range ids {
		n.leases.renewing[id]++
	}
	settle := func() {
		for _, id := range ids {
			n.leases.renewing[id]--
			n.leases.renewedAt[id] = n.s.now
		}
	}
	return func(abandoned bool) {
		if abandoned {
			n.when(func() bool { return !n.leads() }, settle)
		} else {
			settle()
		}
	}
}

// followLeases passes an applied batch to the lessor.
func (n *member) followLeases(b node.Batch) {
	for _, e := range b.Leases {
		if e.Revoked {
			delete(n.leases.grantedAt, e.ID)
		} else {
			n.leases.grantedAt[e.ID] = n.s.now
		}
	}
	if n.leads() && b.Term == n.term && n.leases.promotedIn != n.term {
		n.leases.promotedIn = n.term
		n.leases.promotedAt = n.s.now
		n.backdate = n.s.Mutant.backdate(n)
	}
	n.lessor.Follow(b)
	n.backdate = 0
}

// callLessor is lease.Config.Call. A call whose request or response is lost lasts until ctx ends or its connection breaks.
func (n *member) callLessor(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error) {
	s, leader := n.s, n.s.nodes[to-1]
	if s.faulty && s.chance(0.5) {
		var cancel context.CancelFunc
		ctx, cancel = scheduler{n}.WithTimeout(ctx, s.around(s.Outage), errCallFailed)
		defer cancel()
	}
	var response []byte
	var failure error
	responded := make(chan struct{})
	s.net.call(n, leader, func() {
		leader.spawn(func() {
			response, failure = leader.serveLessor(method, body)
			s.net.call(leader, n, func() { close(responded) })
		})
	})
	if err := (scheduler{n}).Wait(ctx, responded); err != nil {
		return nil, err
	}
	if failure != nil {
		return nil, errCallFailed // only the text of an error crosses a connection
	}
	return response, nil
}

// serveLessor serves a peer's call to its end, even if that peer no longer waits.
func (n *member) serveLessor(method byte, body []byte) ([]byte, error) {
	var renewed []int64
	if method == peer.CallRenew {
		ids, _ := peer.ParseVarints(body, leasesPerClient) // ServeCall reports a malformed body
		for _, id := range ids {
			renewed = append(renewed, int64(id))
		}
	}
	finish := n.beginRenewal(renewed...)
	defer finish(false)
	return n.lessor.ServeCall(context.Background(), method, body)
}

// lessorNode is the node as the lessor sees it. It shows the oracle each decision to expire leases, and its outcome.
type lessorNode struct {
	*node.Node
	n *member
}

// ProposeInTerm implements lease.Node.
func (l lessorNode) ProposeInTerm(c state.Command, term uint64, to rpcresult.Completion) (node.Pending, error) {
	n, s := l.n, l.n.s
	n.leases.overdue = nil
	decision := s.oracle.leases.proposing(n, term, c.Request.(*state.ExpireLeases))
	s.raceExpiry(decision.IDs)
	refused := s.faulty && s.chance(s.Overload)
	if refused && s.chance(0.5) { // at once, otherwise by the loop
		s.oracle.leases.dropped(decision)
		return nil, rpcresult.ErrTooManyRequests
	}
	n.leases.proposing++
	observed := node.Callback(func(response proto.Message, err error) {
		n.leases.proposing--
		if outcomeOf(err) == notApplied {
			s.oracle.leases.dropped(decision)
		}
		if n.leads() && n.term == term {
			s.countIf(outcomeOf(err) == notApplied, ExpiryRefused)
			s.countIf(outcomeOf(err) == unknown, ExpiryTimedOut)
		}
		s.raceExpiry(decision.IDs)
		to.Done(response, s.Mutant.expiryOutcome(err))
	})
	if refused {
		s.afterOn(n, s.around(switchDelay), func() { observed(nil, rpcresult.ErrTooManyRequests) })
		return nil, nil
	}
	if s.Mutant.is(ExpireUnfenced) {
		s.afterOn(n, 0, l.Flush)
		return l.Propose(c, observed)
	}
	pending, err := l.Node.ProposeInTerm(c, term, observed)
	if err != nil {
		s.violate("lease", "member %d refuses an expiry: %v", n.id, err)
	}
	return pending, nil
}

// ConfirmQuorum implements lease.Node.
func (l lessorNode) ConfirmQuorum(done func(index uint64, err error)) {
	if !l.n.promoted() {
		l.n.s.violate("lease", "member %d renews leases before it has applied an entry of its own term", l.n.id)
	}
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
