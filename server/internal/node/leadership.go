package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// leadership tells who leads, and wakes those who wait for a change.
type leadership struct {
	// contact is set when a peer's message arrives while there is no leader.
	contact atomic.Bool

	mu      sync.Mutex      // protects the fields below
	current context.Context // ends at the next change of leader
	change  context.CancelFunc
	// absent is closed once there has been no leader for long. The next leader
	// replaces it, so the holder of a channel hears of the first long absence since it
	// asked.
	absent   chan struct{}
	timer    *time.Timer // nil while there is a leader
	patience time.Duration
}

const (
	// leaderlessTimeouts is how many election timeouts without a leader end the
	// streams of clients that require one, as in etcd.
	leaderlessTimeouts = 3
	// electionPatience extends that wait, to etcd's at its defaults, while peers are
	// heard from: the member is then not cut off, but part of a slow election.
	electionPatience = 3 * time.Second
)

func (l *leadership) init(patience time.Duration) {
	l.current, l.change = context.WithCancel(context.Background())
	l.absent, l.patience = make(chan struct{}), patience
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lost()
}

// lost starts the wait for a leader; the caller holds mu.
func (l *leadership) lost() {
	if l.timer != nil {
		return
	}
	l.contact.Store(false)
	since := time.Now()
	var timer *time.Timer
	timer = time.AfterFunc(l.patience, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		switch {
		case l.timer != timer: // a leader was found meanwhile
		case l.contact.Swap(false) && time.Since(since) < electionPatience:
			timer.Reset(min(l.patience, electionPatience-time.Since(since)))
		default:
			close(l.absent)
		}
	})
	l.timer = timer
}

// found ends it; the caller holds mu.
func (l *leadership) found() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	select {
	case <-l.absent:
		l.absent = make(chan struct{})
	default:
	}
}

// absence returns a channel that is closed once there has been no leader for
// long.
func (l *leadership) absence() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.absent
}

// close stops the timer.
func (l *leadership) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
}

// leaderChanged is called by the loop when leader, term or role changed, and
// before any entry of the new term is handed to the applier.
func (n *Node) leaderChanged(st replica.Status) {
	before := n.leader.Swap(st.Leader)
	n.term.Store(st.Term)
	term := uint64(0)
	if st.Leader == n.cfg.ID {
		term = st.Term
	}
	n.cfg.Hooks.Lead(term)
	if before == st.Leader {
		return
	}
	if st.Leader != 0 {
		n.leaderChanges.Add(1)
	}
	if st.Leader == 0 {
		n.log.Warn("no leader", "term", st.Term, "was", hex(before))
	} else {
		n.log.Info("leader", "leader", hex(st.Leader), "term", st.Term, "me", st.Leader == n.cfg.ID)
	}
	l := &n.leadership
	l.mu.Lock()
	defer l.mu.Unlock()
	if st.Leader == 0 {
		l.lost()
	} else {
		l.found()
	}
	l.change()
	l.current, l.change = context.WithCancel(context.Background())
}

// watch returns a channel that is closed at the next change of leader.
func (l *leadership) watch() <-chan struct{} { return l.tenure().Done() }

// tenure returns a context that ends at the next change of leader.
func (l *leadership) tenure() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// WaitLeader returns the id of the member that leads, once one does.
func (n *Node) WaitLeader(ctx context.Context) (uint64, error) {
	for {
		changed := n.leadership.watch()
		if id := n.leader.Load(); id != 0 {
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

// leadAlone has the only voter of a cluster lead at once. There is no leader that it
// could hear from, so there is no election timeout to wait for.
func (n *Node) leadAlone(r *replica.Replica) {
	if voters, _ := r.Configuration(); slices.Equal(voters, []uint64{n.cfg.ID}) {
		r.Campaign()
	}
}

// Leader returns the id of the member that leads, or 0.
func (n *Node) Leader() uint64 { return n.leader.Load() }

// Leading reports whether this member leads.
func (n *Node) Leading() bool { return n.leader.Load() == n.cfg.ID }

// Term returns raft's term.
func (n *Node) Term() uint64 { return n.term.Load() }

// Tenure returns a context that ends at the next change of leader.
func (n *Node) Tenure() context.Context { return n.leadership.tenure() }

// Leaderless returns a channel that is closed once there has been no leader for several election timeouts.
func (n *Node) Leaderless() <-chan struct{} { return n.leadership.absence() }
