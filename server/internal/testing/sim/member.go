package sim

import (
	"fmt"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/lease"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// maxSync bounds how long a slow disk takes for a sync, so that what began before everything was healed is over soon.
const maxSync = 400 * time.Millisecond

// maxRead does the same for a read of the checkpoint.
const maxRead = 500 * time.Millisecond

// electionBackoff is small, so that a healed cluster serves within ten election timeouts.
const electionBackoff = 2

// member is one machine of the cluster: its clock, its storage, its faults and the process that runs on it.
type member struct {
	s        *sim
	id       uint64
	rate     float64       // of its clock; constant across restarts
	distance time.Duration // added to the delay of its messages

	// Survives everything.
	disk       *disktest.Mem
	ledger     ledger
	store      *checkpoint
	readID     []byte                 // of its last read index, for a mutant
	received   map[uint64]*checkpoint // transferred and durable, not installed, by index
	installs   int
	corruption *corruption // nil unless its log was damaged since it ended
	lost       bool        // its log is damaged, so it never starts again
	failure    error       // on which it last ended by itself
	// For the oracles: the highest index that any start has applied, the last term led, and the last campaign.
	everApplied uint64
	lastLed     uint64
	campaign    campaign
	standing
	files smallFiles
	host  *host // nil in a run without Mistakes
	// The operator has replaced its directory; it was told of its removal; it is about to start.
	tampered, told, loading bool

	up          bool
	epoch       int // counts starts and crashes
	pausedUntil time.Duration
	resumedAt   time.Duration // the end of the last pause that has delayed an event
	slow        time.Duration // factor on syncs
	late        time.Duration // factor on applies
	failSync    bool          // the next sync fails
	process
}

// campaign is a term that a member has campaigned for, and its epoch then.
type campaign struct {
	term  uint64
	epoch int
}

// process is what is lost when it ends.
type process struct {
	wal      *wal.Log
	mach     *state.Machine
	applied  *node.Store
	driver   *node.Node
	lessor   *lease.Lessor
	hub      *watch.Hub
	watchdog *maintenance.Watchdog
	rep      *replica.Replica // the driver's, only to be looked at

	term   uint64 // as the driver last told
	role   replica.Role
	lead   uint64
	tenure tenure
	ticks  tickOracle

	leases       lessorState
	openRequests int
	readsBegun   int
	readsEnded   int
	timersFired  int           // of its tasks
	publishedAt  time.Duration // of the last batch

	dispatcher   *task
	streams      []*watchStream
	archiveReads int  // of suspended streams
	installing   bool // a snapshot waits for those reads, or replaces the machine

	appender *task
	reader   *task
	unread   []*raftpb.Message // for reader
	control  []*raftpb.Message // arrived on control connections, and not read yet
	offers   map[offer]uint64  // the terms of entries that leaders have sent

	handovers   int           // that faults have started, and that have not ended
	struckUntil time.Duration // about when the last strike that was aimed at it ends

	writing, diskStall, applyStall gate
	batch                          *wal.Batch // that is being written
	syncFailed                     bool
	saving                         bool
	reconfigured                   bool // raft's configuration is to be checked
	mutantState

	cluster clusterState
	history *link // what it has applied
}

func newMember(s *sim, id uint64) *member {
	rate := 1 + s.ClockSpread*(2*s.rng.Float64()-1)
	n := &member{s: s, id: id, rate: rate, slow: 1, late: 1, disk: disktest.NewMem(s.rng.Uint64()), received: make(map[uint64]*checkpoint)}
	if s.chance(0.5) {
		n.distance = s.Distance
	}
	return n
}

// local is the node's clock.
func (n *member) local(t time.Duration) time.Time { return time.Unix(0, int64(float64(t)*n.rate)) }

func (n *member) leads() bool { return n.role == replica.Leader }

func (n *member) index() uint64 {
	index, _ := n.mach.Applied()
	return index
}

// start begins a process on what the storage has.
func (n *member) start() {
	s := n.s
	n.epoch++
	n.up, n.pausedUntil, n.failSync = true, 0, false
	last := n.process
	n.process = process{
		offers: make(map[offer]uint64),
		tenure: tenure{began: s.now},
		leases: newLessorState(),
	}
	rec, ok := n.recover()
	if !ok {
		s.note("refused", n.id)
		n.process = last // clients may know what it had
		n.kill()
		return
	}
	var err error
	if n.mach, err = n.store.load(n.machineConfig()); err != nil {
		s.violate("state", "member %d cannot load its checkpoint: %v", n.id, err)
	}
	s.note("start", n.id, n.store.index, uint64(len(rec.Entries)), rec.HardState.GetTerm())
	if len(n.store.quotas) > 0 {
		s.counts.QuotaRestarts++
	}
	s.observer.loaded(n)
	n.assemble(rec)
	n.saveLater()
	if s.operator == nil {
		n.afterLocal(auditInterval, n.audit)
	}
	if last.rep != nil {
		n.countLosses(last.rep.Status())
		n.passed(Restarted)
	}
}

func (n *member) restart() {
	if n.lost || n.gone {
		return
	}
	if n.s.Mutant.is(Amnesia) && n.s.faulty && n.s.chance(0.5) {
		n.forget()
	}
	n.s.counts.Restarts++
	if n.s.operator != nil {
		n.load()
	} else {
		n.start()
	}
}

func (n *member) restartIfDown() {
	if !n.up {
		n.restart()
	}
}

// kill ends the process: what was written stays, synced or not, and its connections break.
func (n *member) kill() {
	if !n.up {
		return
	}
	n.up, n.role = false, replica.Follower
	n.epoch++
	clear(n.received)
	for _, other := range n.s.nodes {
		n.s.net.reportBroken(other, n)
	}
}

// tearWrite carries out some of the disk operations of the log write that is under way, if there is one.
func (n *member) tearWrite() {
	s := n.s
	if n.batch == nil || n.diskStall.closed || !s.chance(0.7) {
		return
	}
	s.counts.TornWrites++
	left := s.rng.IntN(4)
	_ = n.appendWAL(*n.batch, true, func(op disktest.Op) error {
		if op.Kind != disktest.OpWrite && op.Kind != disktest.OpSync {
			return nil
		}
		left--
		if left < 0 {
			return errCrash
		}
		return nil
	})
}

// powerCut ends the process without notice to its peers, and loses what was not synced.
func (n *member) powerCut() {
	n.s.counts.PowerCuts++
	n.up, n.role = false, replica.Follower
	n.epoch++
	clear(n.received)
	n.disk.Crash()
}

// stopped ends the process on an I/O error.
func (n *member) stopped() {
	n.s.note("stopped", n.id)
	n.kill()
	n.s.after(n.s.around(n.s.Outage), n.restartIfDown)
}

func (n *member) describe() string {
	if !n.up {
		return fmt.Sprintf("member %d down", n.id)
	}
	st := n.rep.Status()
	return fmt.Sprintf("member %d %s term %d leader %d commit %d applied %d last %d pending %d queued %d",
		n.id, st.Role, st.Term, st.Leader, st.Commit, st.Applied, st.LastIndex, st.Pending, st.Queued)
}

func (s *sim) describe() string {
	var all []string
	for _, n := range s.members() {
		all = append(all, n.describe())
	}
	return strings.Join(all, "; ")
}
