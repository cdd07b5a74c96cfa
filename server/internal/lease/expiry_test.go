package lease

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// idleNode takes proposals and does nothing with them.
type idleNode struct {
	Node
	refuse    error
	proposals []*proposal
}

type proposal struct {
	node.Pending
	term uint64
	err  error
}

func (p *proposal) Err() error { return p.err }

func (n *idleNode) ProposeInTerm(_ state.Command, term uint64) (node.Pending, error) {
	if n.refuse != nil {
		return nil, n.refuse
	}
	p := &proposal{term: term}
	n.proposals = append(n.proposals, p)
	return p, nil
}

// idleLessor leads in term 5 with leases that have all ended.
func idleLessor(leases int) *Lessor {
	l := NewLessor(Config{Node: new(idleNode), Now: time.Now})
	l.Lead(5)
	began := time.Now().Add(-time.Second)
	l.clock.Promote(state.New(state.Config{}).LeaseSet(), began)
	for i := range leases {
		l.clock.Grant(int64(i+1), time.Nanosecond, began)
	}
	l.ready = true
	return l
}

// proposed returns the proposals since the last call.
func (l *Lessor) proposed() (list []*proposal) {
	n := l.cfg.Node.(*idleNode)
	list, n.proposals = n.proposals, nil
	return list
}

// Batches leave one after the other without waiting for the log, each bound to
// the term.
func TestExpiryProposesManyBatches(t *testing.T) {
	l := idleLessor(2*expiryBatch + 1)
	var pending []expiry
	for more := true; more; {
		var e expiry
		e, more = l.expire()
		pending = append(pending, e)
	}
	require.Len(t, pending, 3)
	require.Len(t, pending[2].ids, 1)
	for i, w := range l.proposed() {
		require.Same(t, pending[i].w, w)
		require.EqualValues(t, 5, w.term)
	}
	_, ok := l.clock.Renew(1, time.Now())
	require.False(t, ok)
}

// A proposal that is surely not in the log lets its leases run on. One that may
// be there does not: an acknowledged renewal must not be followed by an end that
// was decided before it. Those leases are proposed again as long as they exist.
func TestExpiryThatFailed(t *testing.T) {
	for _, err := range []error{node.ErrStale, rpc.ErrTooManyRequests} {
		l := idleLessor(2)
		e, _ := l.expire()
		e.w.(*proposal).err = err
		require.False(t, l.failed(&e))
		_, ok := l.clock.Renew(1, time.Now())
		require.True(t, ok, "%v", err)
	}
	for _, err := range []error{rpc.ErrTimeout, rpc.ErrTimeoutLeaderFailed} {
		l := idleLessor(2)
		e, _ := l.expire()
		e.w.(*proposal).err = err
		require.True(t, l.failed(&e))
		_, ok := l.clock.Renew(1, time.Now())
		require.False(t, ok, "%v", err)
		l.proposed()

		l.clock.Revoke(1) // the first attempt took effect in part, or its owner revoked it
		pending := l.repropose([]expiry{e})
		require.Len(t, pending, 1)
		require.Equal(t, []int64{2}, pending[0].ids)
		require.Len(t, l.proposed(), 1)

		pending[0].w.(*proposal).err = node.ErrStale // says nothing about the first attempt
		require.True(t, l.failed(&pending[0]))
		l.clock.Revoke(2)
		require.Empty(t, l.repropose(pending))
		require.Empty(t, l.proposed())
	}
}

// Batches of a term that has passed are forgotten at once, whatever the log
// makes of them.
func TestExpiryOfAnotherTerm(t *testing.T) {
	l := idleLessor(1)
	e, _ := l.expire()
	l.Lead(6)
	require.Empty(t, l.repropose([]expiry{e}))
}

// Nothing is tried when the loop refuses proposals; the leases are due again.
func TestExpiryRefused(t *testing.T) {
	l := idleLessor(1)
	l.cfg.Node.(*idleNode).refuse = rpc.ErrTooManyRequests
	e, more := l.expire()
	require.Zero(t, e)
	require.False(t, more)
	l.cfg.Node.(*idleNode).refuse = nil
	e, _ = l.expire()
	require.Equal(t, []int64{1}, e.ids)
}
