package node

import (
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// loop owns the replica. Inputs arrive in the mailbox; an iteration takes all of them and hands the resulting work
// to the appender, the applier, the peers and the waiting reads.
//
// An iteration runs on whichever goroutine brought an input and found owner free (flat combining, Hendler et al.,
// SPAA 2010). The goroutine of run has the ticker and takes what arrived during another's iteration, so no caller
// runs more than one.
type loop struct {
	inbox        *mailbox[input]
	out          outputs
	tick         time.Duration
	log          *slog.Logger
	timeoutTicks uint64        // ticks after which a request that is not finished has timed out
	failed       atomic.Int64  // requests whose outcome is not known
	waiting      atomic.Int64  // proposals and reads that entered and have not left
	stop         chan struct{} // closed by close
	done         chan struct{} // closed when run has returned

	slowAfter time.Duration // a write of the log that takes longer is slow; 0 for none
	slow      chan struct{} // capacity 1: the write that is under way is slow

	owner     sync.Mutex // protects the fields below: held for an iteration
	r         *replica.Replica
	closed    bool // no further iteration
	spare     []input
	later     *completions // of this iteration
	lastTick  time.Time
	ticks     uint64
	waits     deadlines
	suspect   failureDetector
	flush     delayTimer // for what the replica has deferred
	hurry     delayTimer // for the group-commit delay
	gapMax    uint64     // applyGapMax
	appending int        // appends that the appender has and has not handed back
	applying  int        // applies that the applier has and has not handed back
}

// outputs is where Work goes.
type outputs struct {
	appender *appender
	applier  *applier
	store    *Store
	send     func([]*raftpb.Message)
	load     func(*replica.Load)  // must not wait for the disk
	changed  func(replica.Status) // leader, term or role changed
	logLost  func(error)          // the WAL lacks entries that this member acknowledged
	woke     func() bool          // streams were given events since the last call
	watched  func() bool          // this member has watchers
}

// input is one thing for the replica; one field is set.
type input struct {
	propose  *waiter
	read     *outcome
	check    *quorumCheck
	message  *raftpb.Message
	appended *replica.Append
	applied  *replica.Apply
	do       func(r *replica.Replica)
}

// waitingMax bounds the requests of one member that wait for the log: beyond
// it a request is refused at once, with nothing done.
const waitingMax = 100_000

// applyGapMax is how many entries may be committed and not applied here before
// new proposals are refused, as in etcd.
const applyGapMax = 5000

// overloaded reports whether this member applies too slowly for more.
func (l *loop) overloaded() bool { return l.r.Behind() > l.gapMax }

// ticksMax bounds how many ticks one iteration makes up for. After a stall longer
// than that (a suspended process) the messages that arrived meanwhile must be
// read before time goes on, or the member campaigns against a healthy leader.
const ticksMax = 2

// deferMax is how long a busy leader delays replication to a follower that the quorum does not need (lazy
// replication). It is busy when it appends at least twice in that time, on average.
const deferMax = 10 * time.Millisecond

// expectMax is how long a busy leader delays an append so that clients that were just answered can join the batch
// (group-commit delay).
const expectMax = time.Millisecond

// delayTimer is a timer that knows whether it runs.
type delayTimer struct {
	*time.Timer
	running bool
}

// start starts it, unless it runs.
func (a *delayTimer) start(d time.Duration) {
	if !a.running {
		a.running = true
		a.Reset(d)
	}
}

func (a *delayTimer) cancel() {
	if a.running {
		a.running = false
		a.Stop()
	}
}

func newLoop(r *replica.Replica, out outputs, tick time.Duration, log *slog.Logger) *loop {
	l := &loop{
		inbox: newMailbox[input](), out: out, tick: tick, log: log,
		stop: make(chan struct{}), done: make(chan struct{}), slow: make(chan struct{}, 1),
	}
	l.r, l.later, l.gapMax = r, new(completions), applyGapMax
	l.flush.Timer, l.hurry.Timer = time.NewTimer(deferMax), time.NewTimer(expectMax)
	return l
}

// propose hands a proposal to the replica, or refuses it at once. One with a Completion is only queued: its caller
// calls tryRunIfDue after the last of them.
func (l *loop) propose(w *waiter) error { return l.enter(input{propose: w}, w.to != nil) }

// proposeLater is propose for a caller that holds a lock that an iteration needs.
func (l *loop) proposeLater(w *waiter) error {
	err := l.enter(input{propose: w}, true)
	l.inbox.signal()
	return err
}

// read hands a linearizable read to the replica, or refuses it at once, as
// propose does.
func (l *loop) read(r *outcome) error { return l.enter(input{read: r}, r.to != nil) }

func (l *loop) enter(in input, leave bool) error {
	if l.waiting.Add(1) > waitingMax {
		l.waiting.Add(-1)
		return rpc.ErrTooManyRequests
	}
	l.inbox.add(in)
	if !leave {
		l.tryRun()
	}
	return nil
}

// do runs f on the replica in a later iteration. The caller may hold any lock.
func (l *loop) do(f func(r *replica.Replica)) { l.inbox.put(input{do: f}) }

// step hands over what came from a peer at once. With write set it may also write to
// the WAL, and so wait for the disk. The caller must not hold a lock that an iteration
// needs.
func (l *loop) step(messages []*raftpb.Message, write bool) {
	for _, m := range messages {
		l.inbox.add(input{message: m})
	}
	l.tryIterate(write)
}

// appended hands back what is durable.
func (l *loop) appended(work []*replica.Append) {
	for _, a := range work {
		l.inbox.add(input{appended: a})
	}
	l.tryRun()
}

// tryRun runs an iteration unless one is running (invariant 2).
func (l *loop) tryRun() { l.tryIterate(false) }

func (l *loop) tryIterate(write bool) {
	if !l.owner.TryLock() {
		return
	}
	later := l.iterate()
	l.owner.Unlock()
	l.inbox.signal()
	eager := write && l.out.appender.eager()
	if !eager {
		l.out.appender.wake()
	}
	if later != nil && l.out.woke() {
		runtime.Gosched() // events first: a queue of lock waiters may wait for one of them
	}
	later.done()
	if eager {
		l.out.appender.tryRun()
	}
}

// tryRunIfDue is tryRun if the mailbox has new input.
func (l *loop) tryRunIfDue() {
	if l.inbox.isDue() {
		l.tryRun()
	}
}

func (l *loop) close() {
	close(l.stop)
	<-l.done
}

func (l *loop) run() {
	defer close(l.done)
	ticker := time.NewTicker(l.tick)
	defer ticker.Stop()
	defer l.flush.Stop()
	defer l.hurry.Stop()
	l.owner.Lock()
	l.lastTick = time.Now()
	l.work()
	l.owner.Unlock()
	l.out.appender.wake()
	for alert := false; ; {
		var now time.Time
		select {
		case <-l.stop:
			l.owner.Lock()
			l.closed = true
			l.owner.Unlock()
			return
		case <-l.inbox.wake:
		case <-l.flush.C:
			l.inbox.add(input{do: l.flushDeferred})
		case <-l.hurry.C:
			l.inbox.add(input{do: l.expectNoMore})
		case now = <-ticker.C:
		}
		l.owner.Lock()
		if !now.IsZero() {
			l.onTick(now)
		}
		later := l.iterate()
		if was := alert; was != l.suspect.any() {
			alert = !was
			ticker.Reset(l.period(alert))
		}
		l.owner.Unlock()
		l.inbox.signal()
		l.out.appender.wake()
		later.done()
	}
}

// onTick does what depends on the time. The caller holds owner.
func (l *loop) onTick(now time.Time) {
	l.advance(now)
	l.lookAtDisk()
	l.suspect.tick(l.r)
}

// period is the time between two looks at the clock.
func (l *loop) period(alert bool) time.Duration {
	if alert {
		return min(l.tick, suspicionTick)
	}
	return l.tick
}

// iterate takes the inputs and hands out the work. The caller holds owner, and runs the returned completions after
// releasing it.
func (l *loop) iterate() *completions {
	if l.closed {
		return nil
	}
	l.waits.sweep(l.ticks, l.timeOut) // in each iteration: the finished hold on to their requests
	inputs := l.inbox.take(l.spare)
	for i := range inputs {
		l.feed(&inputs[i])
	}
	l.spare = inputs
	l.r.SetWatched(l.out.watched())
	l.work()
	if l.r.Deferred() {
		l.flush.start(deferMax)
	}
	if l.r.Expecting() {
		l.hurry.start(expectMax)
	} else {
		l.hurry.cancel()
	}
	later := l.later
	if len(later.list) == 0 {
		return nil
	}
	l.later = spareCompletions.Get().(*completions)
	return later
}

func (l *loop) flushDeferred(r *replica.Replica) {
	l.flush.cancel()
	r.Flush()
}

func (l *loop) expectNoMore(r *replica.Replica) {
	l.hurry.cancel()
	r.Hurry()
}

// advance gives the replica the ticks that are due.
func (l *loop) advance(now time.Time) {
	due := int(now.Sub(l.lastTick) / l.tick)
	if due > ticksMax {
		l.log.Debug("the loop was stalled", "for", now.Sub(l.lastTick))
		l.lastTick = now
		due = ticksMax
	} else {
		l.lastTick = l.lastTick.Add(time.Duration(due) * l.tick)
	}
	for range due {
		l.r.Tick()
		l.flush.cancel() // a tick flushes
	}
	l.ticks += uint64(due)
}

// timeOut gives up on a request: what became of a write is then not known.
func (l *loop) timeOut(o *outcome) {
	l.failed.Add(1)
	if l.r.Status().Leader == 0 {
		o.finish(nil, rpc.ErrTimeoutLeaderFailed, l.later)
		return
	}
	o.finish(nil, rpc.ErrTimeout, l.later)
}

func (l *loop) feed(in *input) {
	switch {
	case in.propose != nil:
		l.waiting.Add(-1)
		if in.propose.Abandoned() { // while this member was suspended, say: the rest of its input tells
			in.propose.finish(nil, ErrStale, l.later)
			return
		}
		l.waits.add(&in.propose.outcome, l.ticks+l.timeoutTicks)
		if l.overloaded() || l.r.Propose(&in.propose.proposal) != nil {
			in.propose.finish(nil, rpc.ErrTooManyRequests, l.later)
		}
	case in.read != nil:
		l.startRead(in.read, l.r.Read(in.read))
	case in.check != nil:
		l.startRead(&in.check.outcome, l.r.Read(in.check))
	case in.message != nil:
		if err := l.r.Step(in.message); errors.Is(err, replica.ErrLogLost) {
			l.out.logLost(err)
		} else if err != nil {
			l.log.Debug("peer's message refused", "type", in.message.GetType(), "from", in.message.GetFrom(), "err", err)
		}
	case in.appended != nil:
		l.appending--
		l.r.Appended(in.appended)
	case in.applied != nil:
		l.applying--
		l.r.Applied(in.applied)
	case in.do != nil:
		in.do(l.r)
	}
}

// startRead keeps the deadline of a read that the replica has taken, or refused.
func (l *loop) startRead(o *outcome, refused error) {
	l.waiting.Add(-1)
	l.waits.add(o, l.ticks+l.timeoutTicks)
	if refused != nil {
		o.finish(nil, rpc.ErrTooManyRequests, l.later)
	}
}

// confirmed finishes the quorum checks among the reads. The others go on once the
// index is applied.
func (l *loop) confirmed(reads replica.Reads) {
	rest := reads.Values[:0]
	for _, v := range reads.Values {
		if check, ok := v.(*quorumCheck); ok {
			check.index = reads.Index
			check.finish(nil, nil, l.later)
		} else {
			rest = append(rest, v)
		}
	}
	if len(rest) > 0 {
		l.out.store.wake(reads.Index, rest, l.later)
	}
}

// work hands out all that the replica wants done. Messages leave before the
// append is even written: a leader may replicate an entry while it syncs its
// own copy (Ongaro's thesis, 10.2.1); what must wait for the sync, raft holds
// back as the append's responses.
func (l *loop) work() {
	for {
		w, ok := l.r.Work()
		if !ok {
			return
		}
		if w.Changed {
			l.out.changed(l.r.Status())
		}
		if l.suspect.outranks(w.Send) {
			l.suspect.campaign(l.r)
		}
		if len(w.Send) > 0 {
			l.out.send(w.Send)
		}
		if w.Append != nil {
			l.append(w.Append)
		}
		if w.Apply != nil {
			l.apply(w.Apply)
		}
		for _, reads := range w.Reads {
			l.confirmed(reads)
		}
		for _, load := range w.Loads {
			l.out.load(load)
		}
		for _, p := range w.Retry {
			l.retry(p)
		}
		for _, p := range w.Unknown {
			l.failed.Add(1)
			p.Value.(*waiter).finish(nil, rpc.ErrTimeoutLeaderFailed, l.later)
		}
	}
}

// apply applies a now, if that is short and nothing is in front of it, or hands
// it to the applier.
func (l *loop) apply(a *replica.Apply) {
	if l.applying == 0 && l.out.applier.tryNow(a, l.later) {
		l.r.Applied(a)
		return
	}
	l.applying++
	l.out.applier.inbox.put(applyWork{apply: a})
}

// append hands a to the appender. What only tells the log how far it is
// committed does not wake it: that need not be durable, since a member learns it
// again from the leader, so it is written with the next entries. Acknowledging it
// here keeps the order only while nothing is on its way.
func (l *loop) append(a *replica.Append) {
	if l.appending == 0 && !a.Sync && len(a.Entries) == 0 && a.Snapshot == nil {
		if a.HardState != nil { // else there are only answers, and an earlier one is still to be written
			l.out.appender.later.Store(a.HardState)
		}
		l.r.Appended(a)
		return
	}
	l.appending++
	l.out.appender.inbox.add(a) // the iteration's end sees that it is written
}

// retry proposes again what is known not to be in the log: the term it was
// fenced with has passed. So a change of leader is, to a client of this member,
// one slow request.
func (l *loop) retry(p *replica.Proposal) {
	w := p.Value.(*waiter)
	switch {
	case w.Abandoned():
		w.finish(nil, ErrStale, l.later) // the caller is gone, but this frees what is kept for the call
	case w.once:
		w.finish(nil, ErrStale, l.later)
	default:
		if err := l.r.Propose(p); err != nil {
			w.finish(nil, rpc.ErrTooManyRequests, l.later)
		}
	}
}
