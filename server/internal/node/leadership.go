package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// leadership publishes who leads, and wakes those who wait for a change. Only the loop changes it.
type leadership struct {
	leader, term atomic.Uint64
	changes      atomic.Int64
	// contact is set when a peer's message arrives while there is no leader.
	contact atomic.Bool

	timeout time.Duration // without a leader, after which absent is closed
	// waited is how long there has been no leader, and limit when that is next checked: 0 once absent is closed.
	waited, limit time.Duration

	mu      sync.Mutex      // protects the fields below
	current context.Context // ends at the next change of leader
	change  context.CancelFunc
	// absent is closed once there has been no leader for long. The next leader
	// replaces it, so the holder of a channel hears of the first long absence since it
	// asked.
	absent chan struct{}
	// overdue is like absent, but closed after timeout even during a slow election.
	overdue chan struct{}
}

const (
	// leaderlessTimeouts is how many election timeouts without a leader end the
	// streams of clients that require one, as in etcd.
	leaderlessTimeouts = 3
	// slowElectionMax extends that wait, to etcd's at its defaults, while peers are
	// heard from: the member is then not cut off, but part of a slow election.
	slowElectionMax = 3 * time.Second
)

func newLeadership(timeout time.Duration) *leadership {
	l := &leadership{timeout: timeout, limit: timeout, absent: make(chan struct{}), overdue: make(chan struct{})}
	l.current, l.change = context.WithCancel(context.Background())
	return l
}

// advance lets time pass.
func (l *leadership) advance(d time.Duration) {
	if l.leader.Load() != 0 || l.limit == 0 {
		return
	}
	if l.waited < l.timeout && l.waited+d >= l.timeout {
		close(l.overdue)
	}
	switch l.waited += d; {
	case l.waited < l.limit:
	case l.contact.Swap(false) && l.waited < slowElectionMax:
		l.limit = min(l.waited+l.timeout, slowElectionMax)
	default:
		l.limit = 0
		close(l.absent)
	}
}

// changed follows a change of leader.
func (l *leadership) changed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.limit == 0 {
		l.absent = make(chan struct{})
	}
	if l.waited >= l.timeout {
		l.overdue = make(chan struct{})
	}
	l.waited, l.limit = 0, l.timeout
	l.contact.Store(false)
	l.change()
	l.current, l.change = context.WithCancel(context.Background())
}

// leaderChanged is called when leader, term or role changed, and before any entry of the new term is handed to the
// applier.
func (l *loop) leaderChanged(st replica.Status) {
	before := l.leadership.leader.Swap(st.Leader)
	l.leadership.term.Store(st.Term)
	term := uint64(0)
	if st.Leader == l.cfg.ID {
		term = st.Term
	}
	l.cfg.Hooks.Lead(term)
	if before == st.Leader {
		return
	}
	if st.Leader == 0 {
		l.cfg.Logger.Warn("no leader", "term", st.Term, "was", hex(before))
	} else {
		l.leadership.changes.Add(1)
		l.cfg.Logger.Info("leader", "leader", hex(st.Leader), "term", st.Term, "me", st.Leader == l.cfg.ID)
	}
	l.leadership.changed()
	l.advanceTransfers()
}

// WaitLeader returns the id of the member that leads, once one does.
func (n *Node) WaitLeader(ctx context.Context) (uint64, error) {
	for {
		changed := n.Tenure().Done()
		if id := n.Leader(); id != 0 {
			return id, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-n.stopped.Done():
			return 0, context.Cause(n.stopped)
		}
	}
}

// Leader returns the id of the member that leads, or 0.
func (n *Node) Leader() uint64 { return n.leadership.leader.Load() }

// Leading reports whether this member leads.
func (n *Node) Leading() bool { return n.Leader() == n.cfg.ID }

// Term returns raft's term.
func (n *Node) Term() uint64 { return n.leadership.term.Load() }

// SkipToTerm makes this member, if it leads, campaign again in a term above term.
func (n *Node) SkipToTerm(term uint64) {
	n.Do(func(r *replica.Replica) { r.SkipToTerm(term) })
}

// Tenure returns a context that ends at the next change of leader.
func (n *Node) Tenure() context.Context {
	n.leadership.mu.Lock()
	defer n.leadership.mu.Unlock()
	return n.leadership.current
}

// Leaderless returns a channel that is closed once there has been no leader for several election timeouts.
func (n *Node) Leaderless() <-chan struct{} {
	n.leadership.mu.Lock()
	defer n.leadership.mu.Unlock()
	return n.leadership.absent
}

// ElectionOverdue is like Leaderless, but does not wait longer while peers are heard from: they may be a minority.
func (n *Node) ElectionOverdue() <-chan struct{} {
	n.leadership.mu.Lock()
	defer n.leadership.mu.Unlock()
	return n.leadership.overdue
}
