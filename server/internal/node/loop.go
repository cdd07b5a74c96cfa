package node

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// loop owns the replica. Inputs arrive in the mailbox; an iteration takes all of them and hands the resulting work
// to the appender, the applier, the peers and the waiting reads.
//
// An iteration runs on whichever goroutine brought an input and found owner free (flat combining, Hendler et al.,
// SPAA 2010). The loop's task takes what arrived during another's iteration, so no caller runs more than one.
type loop struct {
	cfg        *Config
	inbox      mailbox[input]
	loads      mailbox[*replica.Load] // for the WAL reader
	appender   *appender
	applier    *applier
	leadership *leadership
	tick       time.Duration
	waiting    atomic.Int64 // proposals and reads that entered and have not left

	owner     sync.Mutex // protects the fields below: held for an iteration
	r         *replica.Replica
	closed    bool // no further iteration
	spare     []input
	later     *completions // of this iteration
	lastTick  time.Time    // when the replica's last tick was due; zero before Start
	idleTicks int          // how many ticks tickTimer skips before it fires
	waits     deadlines
	failed    int64 // requests whose outcome is not known
	suspect   failureDetector
	transfers []*transfer
	gapMax    uint64 // applyGapMax
	appending int    // appends that the appender has and has not handed back
	applying  int    // applies that the applier has and has not handed back

	tickTimer, suspectTimer timer
	flushTimer, groupTimer  timer // for what the replica has deferred, and for the group-commit delay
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

// flushDelay is how long a busy leader delays replication to a follower that the quorum does not need (lazy
// replication). It is busy when it appends at least twice in that time, on average.
const flushDelay = 10 * time.Millisecond

// groupCommitDelay is how long a busy leader delays an append so that clients that were just answered can join the batch
// (group-commit delay).
const groupCommitDelay = time.Millisecond

// timer runs a function in the loop. The loop's owner protects it.
type timer struct {
	task    Task
	running bool
}

func (l *loop) initTimer(t *timer, name string, f func(*replica.Replica)) {
	fired := input{do: func(r *replica.Replica) {
		t.running = false
		f(r)
	}}
	t.task = l.cfg.Scheduler.NewTask(name, func() {
		l.inbox.add(fired)
		l.step()
	})
}

// start starts the timer, unless it runs.
func (t *timer) start(d time.Duration) {
	if !t.running {
		t.running = true
		t.task.WakeAfter(d)
	}
}

func (t *timer) cancel() {
	if t.running {
		t.running = false
		t.task.Cancel()
	}
}

// enter adds a proposal or read, or refuses it at once. Unless queueOnly is set it runs the loop.
func (l *loop) enter(in input, queueOnly bool) error {
	if l.waiting.Add(1) > waitingMax {
		l.waiting.Add(-1)
		return rpcresult.ErrTooManyRequests
	}
	l.inbox.add(in)
	if !queueOnly {
		l.tryRun()
	}
	return nil
}

// appended hands back what is durable.
func (l *loop) appended(work []*replica.Append) {
	for _, a := range work {
		l.inbox.add(input{appended: a})
	}
	l.tryRun()
}

// tryRun runs an iteration unless one is running (invariant 2). The caller must not hold a lock that an iteration needs.
func (l *loop) tryRun() {
	if l.owner.TryLock() {
		l.iterateAndUnlock()
	}
}

// step runs an iteration for the loop's task or a timer.
func (l *loop) step() {
	l.owner.Lock()
	l.iterateAndUnlock()
}

// iterateAndUnlock is called with owner held, and releases it before it wakes tasks and completes requests.
func (l *loop) iterateAndUnlock() {
	later := l.iterate()
	l.owner.Unlock()
	l.inbox.signal()
	l.appender.inbox.signal()
	later.done()
}

// iterate takes the inputs and hands out the work. The caller holds owner, and runs the returned completions after
// releasing it.
func (l *loop) iterate() *completions {
	if l.closed {
		return nil
	}
	inputs := l.inbox.take(l.spare)
	l.endIdleTicks()
	l.waits.sweep(l.r.Ticks(), l.timeOut) // in each iteration: the finished hold on to their requests
	for i := range inputs {
		l.feed(&inputs[i])
	}
	l.spare = inputs
	l.r.SetWatched(l.cfg.Hooks.Watched())
	l.work()
	l.startTickTimer()
	if l.r.Deferred() {
		l.flushTimer.start(flushDelay)
	}
	if l.r.DelayingCommit() {
		l.groupTimer.start(groupCommitDelay)
	} else {
		l.groupTimer.cancel()
	}
	later := l.later
	if len(later.list) == 0 {
		return nil
	}
	l.later = spareCompletions.Get().(*completions)
	return later
}

// deadline returns the tick at which a request that arrives now times out.
func (l *loop) deadline() uint64 { return l.r.Ticks() + uint64(l.cfg.RequestTimeout/l.tick) }

// timeOut gives up on a request: what became of a write is then not known.
func (l *loop) timeOut(o *outcome) {
	l.failed++
	if l.r.Status().Leader == 0 {
		o.finish(nil, rpcresult.ErrTimeoutLeaderFailed, l.later)
		return
	}
	o.finish(nil, rpcresult.ErrTimeout, l.later)
}

func (l *loop) feed(in *input) {
	switch {
	case in.propose != nil:
		l.waiting.Add(-1)
		if in.propose.Abandoned() { // while this member was suspended, say: the rest of its input tells
			in.propose.finish(nil, ErrStale, l.later)
			return
		}
		l.waits.add(&in.propose.outcome, l.deadline())
		if l.r.Behind() > l.gapMax || l.r.Propose(&in.propose.proposal) != nil {
			in.propose.finish(nil, rpcresult.ErrTooManyRequests, l.later)
		}
	case in.read != nil:
		l.startRead(in.read, l.r.Read(in.read))
	case in.check != nil:
		l.startRead(&in.check.outcome, l.r.Read(in.check))
	case in.message != nil:
		if err := l.r.Step(in.message); errors.Is(err, replica.ErrLogLost) {
			l.cfg.Hooks.LogLost(err)
		} else if err != nil {
			l.cfg.Logger.Debug("peer's message refused", "type", in.message.GetType(), "from", in.message.GetFrom(), "err", err)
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
	l.waits.add(o, l.deadline())
	if refused != nil {
		o.finish(nil, rpcresult.ErrTooManyRequests, l.later)
	}
}

// confirmed finishes the quorum checks among the reads. The others go on once the
// index is applied.
func (l *loop) confirmed(reads replica.Reads) {
	rest := reads.Values[:0]
	for _, v := range reads.Values {
		if check, ok := v.(*quorumCheck); !ok {
			rest = append(rest, v)
		} else if !check.finished.Load() {
			check.index = reads.Index
			check.finish(nil, nil, l.later)
		}
	}
	if len(rest) > 0 {
		l.cfg.Store.wake(reads.Index, rest, l.later)
	}
}

// work hands out all that the replica wants done. Messages leave before the
// append is even written: a leader may replicate an entry while it syncs its
// own copy (Ongaro's thesis, 10.2.1); what must wait for the sync, the replica
// holds back as the append's responses.
func (l *loop) work() {
	for {
		w, ok := l.r.Work()
		if !ok {
			return
		}
		if w.Changed {
			st := l.r.Status()
			l.leaderChanged(st)
			l.suspect.endInLaterTerm(st.Term)
		}
		if l.suspect.outranks(w.Send) {
			l.suspect.campaign(l.r)
		}
		if len(w.Send) > 0 {
			l.cfg.Transport.Send(w.Send)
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
			l.loads.put(load)
		}
		for _, p := range w.Retry {
			l.retry(p)
		}
		for _, p := range w.Unknown {
			l.failed++
			p.Value.(*waiter).finish(nil, rpcresult.ErrTimeoutLeaderFailed, l.later)
		}
	}
}

// apply applies a now, if that is short and nothing is in front of it, or hands
// it to the applier.
func (l *loop) apply(a *replica.Apply) {
	if l.applying == 0 && l.applier.tryNow(a, l.later) {
		l.r.Applied(a)
		return
	}
	l.applying++
	l.applier.inbox.put(applyWork{apply: a})
}

// append hands a to the appender. What only tells the log how far it is
// committed does not wake it, unless the replica asks for a sync: a member learns
// that again from the leader, so it is written with the next batch. Acknowledging it
// here keeps the order only while nothing is on its way.
func (l *loop) append(a *replica.Append) {
	if l.appending == 0 && !a.Sync && len(a.Entries) == 0 && a.Snapshot == nil {
		if a.HardState != nil { // else there are only answers, and an earlier one is still to be written
			l.appender.later.Store(a.HardState)
		}
		l.r.Appended(a)
		return
	}
	l.appending++
	l.appender.inbox.add(a) // the iteration's end sees that it is written
}

// retry proposes again what is known not to be in the log: the term it was
// fenced with has passed. So a change of leader is, to a client of this member,
// one slow request.
func (l *loop) retry(p *replica.Proposal) {
	w := p.Value.(*waiter)
	if w.Abandoned() || w.once {
		w.finish(nil, ErrStale, l.later) // also frees what is kept for a caller that has gone
	} else if l.r.Propose(p) != nil {
		w.finish(nil, rpcresult.ErrTooManyRequests, l.later)
	}
}
