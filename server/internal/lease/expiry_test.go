package lease

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// idleNode takes proposals and does nothing with them.
type idleNode struct {
	Node
	refuse    error
	proposals []*proposal
}

type proposal struct {
	ids  []int64
	term uint64
	rpcresult.Completion
}

func (n *idleNode) ProposeInTerm(c state.Command, term uint64, to rpcresult.Completion) (node.Pending, error) {
	if n.refuse == nil {
		n.proposals = append(n.proposals, &proposal{c.Request.(*state.ExpireLeases).IDs, term, to})
	}
	return nil, n.refuse
}

// idleLessor leads in term 5 with leases that have all ended. Its tasks never run.
func idleLessor(leases int) *Lessor {
	l := NewLessor(Config{Node: new(idleNode), Scheduler: node.NewGoroutines(time.Now)})
	l.Lead(5)
	began := time.Now().Add(-time.Second)
	l.clock.Promote(state.New(state.Config{}).LeaseSet(), began)
	for i := range leases {
		l.clock.Grant(int64(i+1), time.Nanosecond, began)
	}
	l.ready = true
	return l
}

// step runs the expiry task once and returns what it proposed.
func (l *Lessor) step() (list []*proposal) {
	l.expire()
	n := l.cfg.Node.(*idleNode)
	list, n.proposals = n.proposals, nil
	return list
}

// Batches leave without waiting for the log, up to a limit, each bound to the term.
func TestExpiryProposesManyBatches(t *testing.T) {
	l := idleLessor(expiriesMax*expiryBatch + 1)
	var pending []*proposal
	for range expiriesMax + 1 {
		pending = append(pending, l.step()...)
	}
	require.Len(t, pending, expiriesMax)
	pending[0].Done(nil, nil)
	pending = append(pending, l.step()...)
	require.Len(t, pending[expiriesMax].ids, 1)
	for _, p := range pending {
		require.EqualValues(t, 5, p.term)
	}
	_, ok := l.clock.Renew(1, time.Now())
	require.False(t, ok)
}

// A proposal that is surely not in the log lets its leases run on. One that may
// be there does not: an acknowledged renewal must not be followed by an end that
// was decided before it. Those leases are proposed again as long as they exist.
func TestExpiryThatFailed(t *testing.T) {
	for _, err := range []error{node.ErrStale, rpcresult.ErrTooManyRequests} {
		l := idleLessor(2)
		l.step()[0].Done(nil, err)
		_, ok := l.clock.Renew(1, time.Now())
		require.True(t, ok, "%v", err)
	}
	for _, err := range []error{rpcresult.ErrTimeout, rpcresult.ErrTimeoutLeaderFailed} {
		l := idleLessor(2)
		l.step()[0].Done(nil, err)
		_, ok := l.clock.Renew(1, time.Now())
		require.False(t, ok, "%v", err)

		l.clock.Revoke(1) // the first attempt took effect in part, or its owner revoked it
		again := l.step()
		require.Len(t, again, 1)
		require.Equal(t, []int64{2}, again[0].ids)

		again[0].Done(nil, node.ErrStale) // says nothing about the first attempt
		_, ok = l.clock.Renew(2, time.Now())
		require.False(t, ok, "%v", err)
		l.clock.Revoke(2)
		require.Empty(t, l.step())
	}
}

// Batches of a term that has passed are forgotten at once, whatever the log
// makes of them.
func TestExpiryOfAnotherTerm(t *testing.T) {
	l := idleLessor(1)
	p := l.step()[0]
	l.Lead(6)
	p.Done(nil, rpcresult.ErrTimeout)
	require.Zero(t, l.expiries)
}

// Nothing is tried when the loop refuses proposals; the leases are due again.
func TestExpiryRefused(t *testing.T) {
	l := idleLessor(1)
	l.cfg.Node.(*idleNode).refuse = rpcresult.ErrTooManyRequests
	require.Empty(t, l.step())
	l.cfg.Node.(*idleNode).refuse = nil
	require.Equal(t, []int64{1}, l.step()[0].ids)
}
