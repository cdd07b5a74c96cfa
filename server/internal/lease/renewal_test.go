package lease

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The lease that these tests renew. It is granted at grantIndex, for longTTL seconds.
const (
	leaseID, longTTL, shortTTL int64  = 7, 60, 2
	grantIndex                 uint64 = 10
)

// scriptedLeader is a lessor whose quorum and applier the test plays. Its expiries never commit.
type scriptedLeader struct {
	*Lessor
	checks chan func(index uint64, err error)
}

type quorumNode struct {
	idleNode
	checks chan<- func(index uint64, err error)
}

func (n *quorumNode) ConfirmQuorum(done func(index uint64, err error)) { n.checks <- done }

func newScriptedLeader(t *testing.T, term uint64) *scriptedLeader {
	tasks := node.NewGoroutines(time.Now)
	l := &scriptedLeader{checks: make(chan func(uint64, error), 1)}
	l.Lessor = NewLessor(Config{
		Node: &quorumNode{checks: l.checks}, Store: node.NewStore(state.New(state.Config{})), Scheduler: tasks, RequestTimeout: time.Minute,
	})
	tasks.Start()
	t.Cleanup(tasks.Stop)
	l.elect(term)
	return l
}

// elect starts the clock of a term, with the lease.
func (l *scriptedLeader) elect(term uint64) {
	l.Lead(term)
	l.apply(grantIndex - 1)
	l.apply(grantIndex, state.LeaseEvent{ID: leaseID, TTL: longTTL})
}

func (l *scriptedLeader) apply(index uint64, events ...state.LeaseEvent) {
	l.Follow(node.Batch{Index: index, Term: l.term, Leases: events})
	synctest.Wait()
}

// grantAgain applies the entry after grantIndex, in which a lease of shortTTL takes over the id.
func (l *scriptedLeader) grantAgain() {
	l.apply(grantIndex+1, state.LeaseEvent{ID: leaseID, Revoked: true}, state.LeaseEvent{ID: leaseID, TTL: shortTTL})
}

// confirm waits for a quorum check, and completes it with a commit index.
func (l *scriptedLeader) confirm(index uint64) {
	done := <-l.checks
	done(index, nil)
	synctest.Wait()
}

// left returns the time until the lease is due.
func (l *scriptedLeader) left() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	left, _ := l.clock.Remaining(leaseID, time.Now())
	return left
}

// followerNode knows a leader, and nothing else.
type followerNode struct {
	Node
	mu     sync.Mutex // protects the fields below
	leader uint64
	ends   []context.CancelFunc
}

func (n *followerNode) Leader() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leader
}

func (n *followerNode) Tenure() context.Context {
	n.mu.Lock()
	defer n.mu.Unlock()
	tenure, end := context.WithCancel(context.Background())
	n.ends = append(n.ends, end)
	return tenure
}

func (n *followerNode) follow(leader uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leader = leader
	for _, end := range n.ends {
		end()
	}
}

// renewResult is what Renew returns.
type renewResult struct {
	ttl int64
	err error
}

// forward starts a renewal on a follower of the first of the leaders, whose ids count from 1.
func forward(t *testing.T, id int64, leaders ...*scriptedLeader) (*followerNode, <-chan renewResult) {
	n := &followerNode{leader: 1}
	follower := NewLessor(Config{
		MemberID: 9, Node: n, Scheduler: node.NewGoroutines(time.Now), RequestTimeout: time.Minute,
		Call: func(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error) {
			return leaders[to-1].ServeCall(ctx, method, body)
		},
	})
	result := make(chan renewResult, 1)
	go func() {
		ttl, err := follower.Renew(t.Context(), id)
		result <- renewResult{ttl, err}
	}()
	synctest.Wait()
	return n, result
}

// elapse lets virtual time pass.
func elapse(d time.Duration) {
	bubble.Sleep(d)
	synctest.Wait()
}

// A leader that is cut off acknowledges nothing, and the follower turns to its successor.
func TestForwardedRenewalNeedsTheLeadersQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		old := newScriptedLeader(t, 5)
		next := newScriptedLeader(t, 6)
		follower, result := forward(t, leaseID, old, next)
		elapse(time.Second)
		require.Empty(t, result)

		follower.follow(2)
		elapse(leaderRetry)
		require.Len(t, next.checks, 1)
		next.confirm(grantIndex)
		require.Equal(t, renewResult{ttl: longTTL}, <-result)
		require.Equal(t, time.Minute, next.left())
	})
}

// A quorum check outlives its term, so another leader may have completed it.
func TestRenewalIsConfirmedInItsOwnTerm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newScriptedLeader(t, 5)
		_, result := forward(t, leaseID, l)
		l.elect(7)
		l.confirm(grantIndex)
		require.Empty(t, result)
		l.confirm(grantIndex)
		require.Equal(t, renewResult{ttl: longTTL}, <-result)
	})
}

// The quorum confirms an index that the leader has not applied.
func TestRenewalAheadOfTheApplier(t *testing.T) {
	run := func(name string, id int64, test func(*testing.T, *scriptedLeader, <-chan renewResult)) {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newScriptedLeader(t, 5)
				elapse(time.Second)
				_, result := forward(t, id, l)
				l.confirm(grantIndex + 1)
				elapse(applyGrace - 1)
				require.Empty(t, result)
				test(t, l, result)
			})
		})
	}
	run("sees a revocation that is applied in time", leaseID, func(t *testing.T, l *scriptedLeader, result <-chan renewResult) {
		l.apply(grantIndex+1, state.LeaseEvent{ID: leaseID, Revoked: true})
		require.Equal(t, renewResult{err: state.ErrLeaseNotFound}, <-result)
	})
	run("sees a reused id that is applied in time", leaseID, func(t *testing.T, l *scriptedLeader, result <-chan renewResult) {
		l.grantAgain()
		require.Equal(t, renewResult{ttl: shortTTL}, <-result)
	})
	run("stops waiting for a known lease", leaseID, func(t *testing.T, l *scriptedLeader, result <-chan renewResult) {
		elapse(1)
		require.Len(t, result, 1)
		require.Equal(t, renewResult{ttl: longTTL}, <-result)
		require.Equal(t, time.Minute, l.left())
	})
	run("keeps waiting for an unknown lease", leaseID+1, func(t *testing.T, l *scriptedLeader, result <-chan renewResult) {
		elapse(time.Second)
		require.Empty(t, result)
		l.apply(grantIndex+1, state.LeaseEvent{ID: leaseID + 1, TTL: shortTTL})
		require.Equal(t, renewResult{ttl: shortTTL}, <-result)
	})
}

// The response may describe the earlier lease of the id. The new one still has its own TTL from after the renewal.
func TestReusedLeaseIDLastsItsGrantedTTL(t *testing.T) {
	for name, age := range map[string]time.Duration{"after a revocation": 0, "after an expiry": time.Minute + time.Second} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newScriptedLeader(t, 5)
				elapse(age)
				forward(t, leaseID, l)
				l.confirm(grantIndex + 1)
				elapse(time.Second)
				l.grantAgain()
				require.Equal(t, time.Duration(shortTTL)*time.Second, l.left())

				_, result := forward(t, leaseID, l)
				l.confirm(grantIndex + 1)
				require.Equal(t, renewResult{ttl: shortTTL}, <-result)
			})
		})
	}
}
