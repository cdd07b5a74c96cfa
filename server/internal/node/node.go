package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// WAL is the write-ahead log. Read may be called while another goroutine appends.
type WAL interface {
	Append(b wal.Batch, sync bool) error
	ReleaseBeyond(index uint64, retain int64) error
	Read(after, last uint64, maxBytes int) (term uint64, entries []*raftpb.Entry, err error)
}

// Transport carries raft's messages. Neither method may block.
type Transport interface {
	Send([]*raftpb.Message)
	// Active reports whether a member is connected, and since when.
	Active(id uint64) (since time.Time, ok bool)
}

// Config is everything that a Node uses. All fields but Tune, BatchBytes and SweepKeys are required.
type Config struct {
	ID uint64
	// Log is what was recovered, and Store holds the machine at the index of its snapshot.
	Log   replica.Recovered
	Store *Store

	WAL       WAL
	Transport Transport
	Scheduler Scheduler
	// Apply applies one entry: see the function [Apply].
	Apply func(*state.Machine, *replica.Entry, []state.Command) []state.Result
	// Tune may change the replica's limits.
	Tune func(*replica.Config)
	// BatchBytes limits the entries of one WAL batch, unless one alone is larger.
	BatchBytes int
	// SweepKeys is how many keys one slice of a compaction visits.
	SweepKeys int

	HeartbeatInterval, ElectionTimeout time.Duration
	// RequestTimeout is how long a proposal or read may wait.
	RequestTimeout time.Duration
	// SlowWrite is the duration from which a WAL write is reported to Hooks.SlowWrite.
	SlowWrite time.Duration
	// CommandLimit returns the size of the largest command that every member can receive.
	CommandLimit func() int

	Hooks  Hooks
	Logger *slog.Logger
}

// Hooks are a Node's calls to the rest of the member.
type Hooks struct {
	// Lead is told the term in which this member leads, or 0, before any entry of that term is applied.
	Lead func(term uint64)
	// AuthEvents gets a batch's events about tokens while the store is still locked.
	AuthEvents func([]state.AuthEvent)
	// Applied gets each batch, in order, before any proposal or read of it completes.
	Applied func(Batch)
	// Install makes a received snapshot the durable checkpoint, by way of Node.Replace.
	Install func(*raftpb.Snapshot) error
	// Watched reports whether the member has watchers.
	Watched func() bool
	// LogLost is called when the WAL lacks entries that this member has acknowledged.
	LogLost func(error)
	// SlowWrite is called by the loop at each tick during a slow WAL write.
	SlowWrite func(SlowWrite)
	// Fail must end the member: the WAL or the machine has failed.
	Fail func(error)
	// SyncTook and ApplyTook feed the metrics.
	SyncTook  func(seconds float64)
	ApplyTook func(time.Duration)
}

// Node runs one member's replica and state machine. Its methods are safe for concurrent use.
type Node struct {
	cfg     *Config
	stopped context.Context // ends with the member

	store      *Store
	loop       *loop
	appender   *appender
	applier    *applier
	leadership *leadership
	commits    commitMonitor
}

// The names of the tasks that do I/O or long work, and of the task of raft's clock. That one and all others run the loop.
const (
	AppenderTask  = "appender"
	ApplierTask   = "applier"
	WALReaderTask = "WAL reader"
	TickTask      = "tick"
)

// New returns a Node that does not run yet. Calls that wait for it fail once stopped has ended.
func New(stopped context.Context, c Config) (*Node, error) {
	c.BatchBytes = cmp.Or(c.BatchBytes, batchBytesMax)
	c.SweepKeys = cmp.Or(c.SweepKeys, sweepSlice)
	r, err := newReplica(c)
	if err != nil {
		return nil, fmt.Errorf("start replica: %w", err)
	}
	n := &Node{cfg: &c, stopped: stopped, store: c.Store, leadership: newLeadership(leaderlessTimeouts * c.ElectionTimeout)}
	n.commits.scheduler = c.Scheduler
	l := &loop{
		cfg: &c, leadership: n.leadership, tick: c.HeartbeatInterval / ticksPerHeartbeat,
		r: r, later: new(completions), gapMax: applyGapMax,
	}
	n.appender = &appender{cfg: &c, synced: l.appended, times: writeTimes{epoch: c.Scheduler.Now()}}
	n.applier = &applier{
		cfg: &c, store: c.Store, published: n.publish, applied: func(a *replica.Apply) { l.inbox.leave(input{applied: a}) },
	}
	n.loop, l.appender, l.applier = l, n.appender, n.applier

	l.inbox.task = c.Scheduler.NewTask("loop", l.step)
	l.loads.task = c.Scheduler.NewTask(WALReaderTask, l.readWAL)
	n.appender.inbox.task = c.Scheduler.NewTask(AppenderTask, n.appender.step)
	n.applier.inbox.task = c.Scheduler.NewTask(ApplierTask, n.applier.step)
	l.initTimer(&l.tickTimer, TickTask, l.onTick)
	l.initTimer(&l.suspectTimer, "failure detector", l.onSuspicionTick)
	l.initTimer(&l.flushTimer, "flush", (*replica.Replica).Flush)
	l.initTimer(&l.groupTimer, "group commit", (*replica.Replica).EndCommitDelay)
	return n, nil
}

// electionBackoffMax is the election timeout up to which failed elections double it.
const electionBackoffMax = 3200 * time.Millisecond

// catchUpBytes bounds the entries kept in memory for followers that are behind,
// beyond those that no checkpoint holds; one further behind is served from the WAL.
const catchUpBytes = 2 << 20

func newReplica(c Config) (*replica.Replica, error) {
	var origin [8]byte
	if _, err := rand.Read(origin[:]); err != nil {
		return nil, err
	}
	config := replica.Config{
		ID:                   c.ID,
		Origin:               binary.BigEndian.Uint64(origin[:]),
		ElectionTicks:        int(c.ElectionTimeout * ticksPerHeartbeat / c.HeartbeatInterval),
		HeartbeatTicks:       ticksPerHeartbeat,
		ElectionBackoff:      int(electionBackoffMax / c.ElectionTimeout),
		CatchUpTimeoutTicks:  int(catchUpTimeout * ticksPerHeartbeat / c.HeartbeatInterval),
		Log:                  c.Log,
		MaxLogBytes:          catchUpBytes,
		ProposalTimeoutTicks: int(c.RequestTimeout * ticksPerHeartbeat / c.HeartbeatInterval),
		BusyAppends:          max(2, int(2*c.HeartbeatInterval/ticksPerHeartbeat/flushDelay)),
		NeedsDurableCommit:   state.NeedsDurableCommit,
		Applied:              c.Log.Snapshot.Index,
		Logger:               newRaftLogger(c.Logger),
	}
	if c.Tune != nil {
		c.Tune(&config)
	}
	return replica.New(config)
}

// Start starts raft's clock. The only voter of a cluster has no leader to wait for, and campaigns at once.
func (n *Node) Start() {
	n.Do(func(r *replica.Replica) {
		n.loop.lastTick = n.cfg.Scheduler.Now()
		if voters, _ := r.Configuration(); slices.Equal(voters, []uint64{n.cfg.ID}) {
			r.Campaign()
		}
	})
}

// Stop ends the loop, so that the other stages get no more work. The Scheduler is stopped after it.
func (n *Node) Stop() {
	n.loop.owner.Lock()
	defer n.loop.owner.Unlock()
	n.loop.closed = true
}

// Do runs f, which must not block, in a later iteration of the loop. The caller may hold any lock.
func (n *Node) Do(f func(*replica.Replica)) { n.loop.inbox.put(input{do: f}) }

// Step hands over messages of a peer.
func (n *Node) Step(ms []*raftpb.Message) {
	if n.Leader() == 0 {
		n.leadership.contact.Store(true)
	}
	for _, m := range ms {
		n.loop.inbox.add(input{message: m})
	}
	n.loop.tryRun()
}

// ReportUnreachable says that messages to a peer may be lost: raft probes it, and suspects it if it leads.
func (n *Node) ReportUnreachable(id uint64) {
	broken := !n.cfg.connected(id)
	n.Do(func(r *replica.Replica) {
		r.ReportUnreachable(id)
		if broken {
			n.loop.connectionBroke(id)
		}
	})
}

// ReportSnapshot says that the transfer of a snapshot to a peer has ended, successfully or not.
func (n *Node) ReportSnapshot(id uint64) {
	n.Do(func(r *replica.Replica) { r.ReportSnapshot(id) })
}

func (c *Config) connected(id uint64) bool {
	_, ok := c.Transport.Active(id)
	return ok
}

// BetweenBatches runs f on the applier while no entry is being applied.
func (n *Node) BetweenBatches(f func()) { n.applier.inbox.put(applyWork{do: f}) }

// Replace runs f, which calls Adopt, between two batches, so that nothing is applied to the old machine.
func (n *Node) Replace(f func() error) error {
	var failure error
	done := make(chan struct{})
	n.BetweenBatches(func() {
		failure = f()
		close(done)
	})
	if err := n.cfg.Scheduler.Wait(n.stopped, done); err != nil {
		return err
	}
	return failure
}

// Adopt puts m in place and publishes it like a batch. It is called before Start, or between batches.
func (n *Node) Adopt(m *state.Machine) {
	n.applier.sweeping = true // the checkpoint may be from the middle of a sweep
	n.store.replace(m)
	size := m.Size()
	index, term := m.Applied()
	n.publish(Batch{
		Index: index, Term: term, Revision: m.Revision(), Compact: m.CompactRevision(),
		Live: size.Live, History: size.History, LeaseCounts: m.LeaseCounts(),
		Events: m.History(), Membership: membershipOf(m), Alarms: m.Alarms(), Accusations: m.Accusations(),
	})
	later := new(completions)
	n.store.release(index, later)
	later.tell()
}

// publish shows an applied batch to the rest of the member.
func (n *Node) publish(b Batch) {
	if b.Membership != nil {
		n.followVoters(b.Membership.Members)
	}
	n.store.publish(b)
	n.cfg.Hooks.Applied(b)
	n.commits.applied()
}

// followVoters tells the failure detector in which order the voters campaign.
func (n *Node) followVoters(members []state.Member) {
	var before []uint64
	voters := 0
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		if m.ID < n.cfg.ID {
			before = append(before, m.ID)
		}
	}
	n.Do(func(*replica.Replica) { n.loop.suspect.before, n.loop.suspect.voters = before, voters })
}

// Swept returns a channel that is closed once the versions that a compaction at revision removes are gone from memory.
func (n *Node) Swept(revision int64) (<-chan struct{}, error) { return n.applier.swept(revision) }

// Stats are a node's figures for the metrics.
type Stats struct {
	Commit        uint64
	Pending       int   // proposals and reads that are not finished
	Failed        int64 // requests that were given up with an unknown outcome
	LeaderChanges int64
	Reads         replica.ReadStats
}

// Stats returns the current figures, or false if the member has ended.
func (n *Node) Stats() (Stats, bool) {
	st, err := query(n.stopped, n, func(r *replica.Replica) Stats {
		return Stats{
			Commit: r.Status().Commit, Pending: n.loop.waits.len(), Failed: n.loop.failed, LeaderChanges: n.leadership.changes.Load(),
			Reads: r.ReadStats(),
		}
	})
	return st, err == nil
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }
