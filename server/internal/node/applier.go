package node

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// applier applies committed entries to the machine, publishes what changed and completes the requests.
type applier struct {
	cfg   *Config
	inbox mailbox[applyWork]
	store *Store
	// published is told of each batch after it is applied and before any request is completed.
	published func(b Batch)
	applied   func(*replica.Apply)

	// busy is held by the goroutine that applies: the applier's task, or the loop for a short batch (invariant 1).
	busy     sync.Mutex
	spare    []applyWork // owned by step
	later    completions // owned by step
	answers  []answer    // protected by busy: working space
	decoder  decoder     // protected by busy
	sweeping bool        // protected by busy: a compaction has versions left to remove
	failed   bool        // protected by busy: the member ends, and nothing more is applied

	mu    sync.Mutex // protects waits
	waits []sweepWait
}

// applyWork is one thing for the applier: entries to apply, or a function to
// run between two batches, when no entry is half applied.
type applyWork struct {
	apply *replica.Apply
	do    func()
}

// Batch describes the machine after a batch of entries was applied.
type Batch struct {
	Index, Term       uint64
	Revision, Compact int64
	Live, History     int64 // bytes
	Bytes             int64 // of the commands
	LeaseCounts       *state.LeaseCounts
	Events            state.History
	Alarms            []state.Alarm
	Accusations       uint64
	Leases            []state.LeaseEvent
	Membership        *Membership // nil if it is unchanged
}

// Membership is the current and former members of the cluster. It is immutable.
type Membership struct {
	Members []state.Member
	Removed []uint64
	Version state.ClusterVersion
	// Timeline changes with each start of a member and each term.
	Timeline state.Timeline
}

func membershipOf(m *state.Machine) *Membership {
	return &Membership{Members: m.Members(), Removed: m.RemovedMembers(), Version: m.ClusterVersion(), Timeline: m.Timeline()}
}

// changesMembership tells whether applying the commands may have changed the membership.
func changesMembership(entries [][]state.Command) bool {
	return slices.ContainsFunc(entries, func(commands []state.Command) bool {
		return slices.ContainsFunc(commands, func(c state.Command) bool {
			return c.Kind == state.KindMember || c.Kind == state.KindClusterVersion || c.Kind.ChangesMembers()
		})
	})
}

// sweepWait is a caller that waits for a compaction's removal of versions.
type sweepWait struct {
	revision int64
	done     chan struct{} // closed when swept
}

// sweepSlice is the default of Config.SweepKeys: well under a
// millisecond, so that a put is not held up.
const sweepSlice = 500

// step applies what waits and removes one slice of what a compaction left.
func (a *applier) step() {
	a.busy.Lock()
	defer a.busy.Unlock()
	a.spare = a.inbox.take(a.spare)
	for _, w := range a.spare {
		switch {
		case a.failed:
		case w.do != nil:
			w.do()
		default:
			a.check(a.apply(w.apply))
		}
	}
	if a.sweeping && !a.failed {
		a.sweep()
	}
}

// check ends the member if an apply has failed (invariant 6), and reports whether it succeeded.
func (a *applier) check(err error) bool {
	if err != nil {
		a.failed = true
		a.cfg.Hooks.Fail(fmt.Errorf("apply: %w", err))
	}
	return err == nil
}

// tryNow applies w on the caller's goroutine if that is sure to be short and
// no batch is queued, which saves two goroutine switches
// per write. It never waits.
func (a *applier) tryNow(w *replica.Apply, later *completions) bool {
	if !few(w) || !a.busy.TryLock() {
		return false
	}
	defer a.busy.Unlock()
	if a.sweeping || a.failed || !a.inbox.empty() {
		return false
	}
	defer a.decoder.reset()
	commands, err := a.decoder.decode(w)
	if err == nil {
		if !a.store.mu.TryLock() {
			return false
		}
		if !a.short(commands) {
			a.store.mu.Unlock()
			return false
		}
		err = a.applyAndUnlock(w, commands, later)
	}
	if a.sweeping {
		a.inbox.task.Wake()
	}
	return a.check(err)
}

// The loop may apply so many commands itself, with so many bytes: a fifth of a millisecond.
const (
	shortCommands = 128
	shortBytes    = 128 << 10
)

// few reports whether w has few and small commands, and some: an election's empty entry
// may start the leases' clock, which takes long.
func few(w *replica.Apply) bool {
	var commands, bytes int
	for i := range w.Entries {
		e := &w.Entries[i]
		commands += len(e.Commands)
		bytes += commandBytes(e)
		if commands > shortCommands || bytes > shortBytes || len(e.Commands) == 0 {
			return false
		}
	}
	return true
}

func commandBytes(e *replica.Entry) (n int) {
	for _, c := range e.Commands {
		n += len(c)
	}
	return n
}

// shortKeys is how many keys the ranges of the commands that the loop applies
// itself may have in all.
const shortKeys = 128

// shortOps is how many compares and operations their transactions may have in all,
// with those nested in them.
const shortOps = 512

// short reports whether applying the commands is sure to take little time: each
// touches single keys, or reads a range that has few. Any other may visit every
// key there is. The caller holds busy and the store's lock.
func (a *applier) short(entries [][]state.Command) bool {
	ops, keys := shortOps, shortKeys
	for _, commands := range entries {
		for _, c := range commands {
			switch r := c.Request.(type) {
			case *pb.PutRequest, *pb.LeaseGrantRequest:
			case *pb.DeleteRangeRequest:
				if len(r.GetRangeEnd()) > 0 {
					return false
				}
			case *pb.TxnRequest:
				if !a.shortTxn(r, &ops, &keys) {
					return false
				}
			default:
				return false
			}
		}
	}
	return true
}

// shortTxn takes the operations of r, and the keys of its ranges, off those that are
// allowed.
func (a *applier) shortTxn(r *pb.TxnRequest, ops, keys *int) bool {
	if *ops -= len(r.GetCompare()) + len(r.GetSuccess()) + len(r.GetFailure()); *ops < 0 {
		return false
	}
	for _, c := range r.GetCompare() {
		if !a.fewKeys(c.GetKey(), c.GetRangeEnd(), keys) {
			return false
		}
	}
	for _, branch := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range branch {
			if len(op.GetRequestDeleteRange().GetRangeEnd()) > 0 || !a.shortRange(op.GetRequestRange(), keys) {
				return false
			}
			if nested := op.GetRequestTxn(); nested != nil && !a.shortTxn(nested, ops, keys) {
				return false
			}
		}
	}
	return true
}

// shortRange takes the keys of r, which may be nil, off those that are allowed. What
// is read of the past may be on the disk.
func (a *applier) shortRange(r *pb.RangeRequest, keys *int) bool {
	return r.GetRevision() <= 0 && a.fewKeys(r.GetKey(), r.GetRangeEnd(), keys)
}

func (a *applier) fewKeys(key, rangeEnd []byte, keys *int) bool {
	if len(rangeEnd) > 0 {
		*keys -= a.store.machine.CountTo(*keys, key, rangeEnd)
	}
	return *keys > 0
}

// Apply is Config.Apply for a machine that nothing observes.
func Apply(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
	return m.Apply(e.Index, e.Term, commands)
}

// answer is one finished proposal.
type answer struct {
	to       *waiter
	response proto.Message
	err      error
}

// partCommands is how many commands are decoded and applied together, in whole
// entries: they stay in the CPU cache, and readers get their turn.
const partCommands = 256

func (a *applier) apply(w *replica.Apply) error {
	for rest := w.Entries; len(rest) > 0; {
		n := 0
		for commands := 0; n < len(rest) && commands < partCommands; n++ {
			commands += len(rest[n].Commands)
		}
		if err := a.applyPart(&replica.Apply{Entries: rest[:n]}); err != nil {
			return err
		}
		rest = rest[n:]
	}
	a.applied(w)
	a.later.tell()
	return nil
}

func (a *applier) applyPart(w *replica.Apply) error {
	defer a.decoder.reset()
	commands, err := a.decoder.decode(w)
	if err != nil {
		return err
	}
	a.store.mu.Lock()
	return a.applyAndUnlock(w, commands, &a.later)
}

// applyAndUnlock is called with the store's lock held, and releases it before it
// publishes the batch.
func (a *applier) applyAndUnlock(w *replica.Apply, commands [][]state.Command, later *completions) error {
	answers := a.answers[:0]
	var info Batch
	s := a.store
	began := a.cfg.Scheduler.Now()
	m := s.machine
	mark := m.Timeline().Last()
	for i := range w.Entries {
		e := &w.Entries[i]
		results := a.cfg.Apply(m, e, commands[i])
		info.Bytes += int64(commandBytes(e))
		if e.ConfChange != nil {
			e.Refused = e.Refused || results[0].Err != nil
		}
		for k := range e.Proposals {
			if errors.Is(results[k].Err, state.ErrArchive) {
				s.mu.Unlock()
				return results[k].Err
			}
			answers = append(answers, answer{
				e.Proposals[k].Value.(*waiter), results[k].Response, results[k].Err,
			})
		}
	}
	info.Index, info.Term = m.Applied()
	info.Revision, info.Compact = m.Revision(), m.CompactRevision()
	a.sweeping = m.SweptTo() < info.Compact
	size := m.Size()
	info.Live, info.History = size.Live, size.History
	info.LeaseCounts = m.LeaseCounts()
	info.Events = m.History()
	info.Leases = m.TakeLeaseEvents()
	if changesMembership(commands) || m.Timeline().Last() != mark {
		info.Membership = membershipOf(m)
	}
	a.cfg.Hooks.AuthEvents(m.TakeAuthEvents())
	info.Alarms, info.Accusations = m.Alarms(), m.Accusations()
	s.advanced()
	s.mu.Unlock()
	a.cfg.Hooks.ApplyTook(a.cfg.Scheduler.Now().Sub(began))

	a.published(info)
	s.release(info.Index, later)
	for _, ans := range answers {
		ans.to.finish(ans.response, ans.err, later)
	}
	if clear(answers); cap(answers) <= answersKept {
		a.answers = answers
	}
	return nil
}

// sweep removes one slice of what the last compaction left behind. It runs
// between batches, on the goroutine that applies, so it needs no more locking
// than a batch and a put waits for one slice at most.
func (a *applier) sweep() {
	var more bool
	var compact int64
	a.store.With(func(m *state.Machine) {
		more = m.Sweep(a.cfg.SweepKeys)
		compact = m.CompactRevision()
		a.store.publishTotals()
	})
	if more {
		a.inbox.task.Wake()
		return
	}
	a.sweeping = false
	a.mu.Lock()
	defer a.mu.Unlock()
	rest := a.waits[:0]
	for _, w := range a.waits {
		if w.revision <= compact {
			close(w.done)
		} else {
			rest = append(rest, w)
		}
	}
	a.waits = rest
}

// sweepWaitsMax bounds those who wait for a physical compaction.
const sweepWaitsMax = 1000

var errTooManySweepWaits = fmt.Errorf("%w: %d wait for a physical compaction", rpcresult.ErrTooManyRequests, sweepWaitsMax)

// swept returns a channel that is closed once the versions that a compaction
// at revision removes are gone from memory.
func (a *applier) swept(revision int64) (<-chan struct{}, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w := sweepWait{revision, make(chan struct{})}
	var done int64
	a.store.With(func(m *state.Machine) { done = m.SweptTo() })
	if done >= revision {
		close(w.done)
		return w.done, nil
	}
	if len(a.waits) >= sweepWaitsMax {
		return nil, errTooManySweepWaits
	}
	a.waits = append(a.waits, w)
	return w.done, nil
}

// answersKept is for how many answers the working space of one batch is kept for the next.
const answersKept = 4096
