package worker

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	eventsMax = 256 // that wait for the loop
	yieldsMax = 64  // times that the loop lets handlers run before it writes

	upkeepInterval = time.Second
	// Every sweepInterval the shards' marks move to the revision that was current sweepAge ago.
	sweepInterval = 5 * time.Second
	sweepAge      = time.Minute
)

// member is a worker in the fleet, from the creation of its key to the end of its session or of the work. Its loop owns
// the fields that change.
type member struct {
	*Worker
	id        string
	session   *client.Session
	queue     *store.Queue // as it was when the member joined
	scheduler *scheduler.Scheduler
	completer *completer
	memory    *memory
	unwritten atomic.Int64 // see space.Record.Unwritten
	late      lateDeliveries

	events chan func()
	tasks  sync.WaitGroup // all goroutines but those of jobs
	// ctx is for watches and requests. Canceling it ends the member without further writes.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// jobsCtx is the parent of the handlers' contexts.
	jobsCtx    context.Context
	cancelJobs context.CancelCauseFunc

	jobs    map[scheduler.Job]*job // that run, or whose end is being written
	running int                    // goroutines of jobs
	waiters []func() bool          // see await
	writes  []*scheduler.Request   // not yet passed to the completer
	pending int                    // requests without a response
	watches map[int]*shardWatch
	resumed <-chan struct{} // see attempt.Gate.Paused

	expired       int64 // jobs that were not reported yet
	lastExpired   string
	startsWritten time.Time // see reportStarts

	joined        bool // its key may exist
	joinInTransit bool // the request that creates its key may still arrive
	paused        bool
	stopping      bool // Run's context has ended
	draining      bool // that, or a guest has enough jobs
	forgetting    bool // old shards are being removed
	measuring     bool // see followRoom
	upkeeps       int64
	swept         time.Time
	samples       []sample // oldest first
}

// sample is the newest revision that the client had seen at a time.
type sample struct {
	at       time.Time
	revision int64
}

// runMember joins the fleet, and works until ctx ends and it has drained, or until an error.
func (w *Worker) runMember(ctx context.Context) error {
	// Claims must succeed on a full store, or it would stay full.
	reserve := client.WithReserve(ctx)
	session, err := w.conf.Store.Session(reserve)
	if err != nil {
		return err
	}
	queue, err := w.conf.Store.Ensure(reserve)
	if err != nil {
		return err
	}
	written, err := w.acquit(reserve, queue, w.acquittals)
	w.acquittals = w.acquittals[written:]
	if err != nil {
		return err
	}
	w.deleteLastMember() // after the acquittals, so that the workers that adopt its jobs find them
	delayed, release := holdDelayed(w.conf.Store.Client, queue)
	defer release()
	memory, releaseMemory := holdMemory(w.conf.Store.Client, queue)
	defer releaseMemory()
	memory.prune(time.Now()) // a guest ends before its first upkeep
	m := w.newMember(ctx, session, queue, delayed, memory)
	w.last = m
	defer lifecycle.Outlast(session)()
	defer m.leave() // also after an error, so that others adopt its claims although the session lives on
	defer m.tasks.Wait()
	defer m.abort(ErrClaimLost)
	defer context.AfterFunc(session.LeaseContext(), func() { m.abort(session.Err()) })()
	working, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(session.Context(), func() {
		if lifecycle.Closing(session) { // it drains with no time to finish, so that its jobs count no crash
			m.cancelJobs(fmt.Errorf("%w: %w", ErrClaimLost, session.Err())) // first, because a drain would set another cause
			stop()
		}
	})()
	if err = m.join(reserve); err == nil {
		err = m.loop(working)
	}
	if err != nil && session.Err() != nil || lifecycle.Closing(session) {
		// Also if it was closed on purpose: the request for the next session tells whether the cause is permanent.
		return fmt.Errorf("%w: %s", client.ErrSessionLost, session.Err().Error())
	}
	return err
}

func (w *Worker) newMember(ctx context.Context, session *client.Session, queue *store.Queue, delayed *scheduler.DelayedGroups, memory *memory) *member {
	conf := w.conf.Scheduler
	conf.Delayed = delayed
	conf.Memory = memory
	if conf.ID, conf.Limits.Lanes = uuid.NewString(), queue.Lanes; w.conf.Enough != nil {
		conf.ID = scheduler.TransientID(conf.ID)
	}
	m := &member{
		Worker: w, id: conf.ID, session: session, queue: queue, scheduler: scheduler.New(conf), memory: memory,
		events: make(chan func(), eventsMax), jobs: make(map[scheduler.Job]*job), watches: make(map[int]*shardWatch),
	}
	m.ctx, m.cancel = context.WithCancelCause(client.WithReserve(context.Background()))
	m.jobsCtx, m.cancelJobs = context.WithCancelCause(context.WithoutCancel(ctx))
	m.completer = &completer{
		do: queue.Do, leases: w.conf.Store.Leases, full: w.storeFull, respond: m.respond, wake: wakeup.New(),
		waitForSpace: func() bool { return m.jobsCtx.Err() == nil }, // no longer than for the jobs
	}
	return m
}

// abort ends the member and its jobs' contexts, if err is not nil. Any goroutine may call it.
func (m *member) abort(err error) {
	if err == nil {
		return
	}
	if !errors.Is(err, ErrClaimLost) {
		err = fmt.Errorf("%w: %w", ErrClaimLost, err)
	}
	m.cancelJobs(err)
	m.cancel(err)
}

// post runs f on the loop, unless the member ends first. It is for tasks; see invariant 2 for jobs.
func (m *member) post(f func()) {
	select {
	case m.events <- f:
	case <-m.ctx.Done():
	}
}

// await calls done on the loop, once in each iteration, and returns when that has returned true. It is for the
// goroutines of jobs, and done must return true once the member has ended.
func (m *member) await(done func() bool) {
	finished := make(chan struct{})
	waiter := func() bool {
		if !done() {
			return false
		}
		close(finished)
		return true
	}
	m.events <- func() { m.waiters = append(m.waiters, waiter) }
	<-finished
}

// call runs f on the loop and waits for it, for the goroutines of jobs.
func (m *member) call(f func()) {
	m.await(func() bool {
		f()
		return true
	})
}

func (m *member) pollWaiters() {
	m.waiters = slices.DeleteFunc(m.waiters, func(done func() bool) bool { return done() })
}

// end waits for the jobs that are left, and leaves the acquittals that it has not written to the next member.
func (m *member) end() {
	stop := m.acquitEarly()
	m.loseJobs()
	written := stop()
	m.acquittals = slices.DeleteFunc(m.scheduler.Acquittals(), func(key string) bool { return slices.Contains(written, key) })
}

// loop runs the member until it has drained or was aborted.
func (m *member) loop(ctx context.Context) error {
	m.tasks.Go(func() { m.abort(m.completer.run(m.ctx)) })
	upkeep, alarm := time.NewTicker(upkeepInterval), time.NewTimer(time.Hour)
	defer upkeep.Stop()
	defer alarm.Stop()
	defer m.reportExpired()
	defer m.end()
	stop, enough := ctx.Done(), m.conf.Enough
	var drainTimeout <-chan time.Time
	var endDrain <-chan struct{}
	step := func() {
		// These come first, so that nothing starts afterwards, whatever else has happened.
		select {
		case <-stop:
			stop, drainTimeout, m.stopping = nil, time.After(m.conf.DrainTimeout), true
			endDrain = m.conf.EndDrain
			m.drain()
		case <-enough:
			enough = nil
			m.drain()
		default:
		}
		m.step(alarm)
	}
	for m.ctx.Err() == nil {
		step()
		for n := 0; n < yieldsMax && len(m.writes) > 0 && m.yield(); n++ {
			step()
		}
		m.flush()
		if m.draining && m.running == 0 && m.pending == 0 && m.scheduler.Finished() {
			return nil
		}
		select {
		case f := <-m.events:
			f()
			m.runEvents()
		case <-upkeep.C:
			m.upkeep()
		case <-drainTimeout:
			m.reportDrainTimeout()
			m.interrupt(ctx)
		case <-endDrain:
			endDrain = nil
			m.interrupt(ctx)
		case <-alarm.C:
		case <-m.wake:
		case <-m.resumed:
		case <-stop:
		case <-enough:
		case <-m.ctx.Done():
		}
	}
	return context.Cause(m.ctx)
}

func (m *member) drain() {
	m.draining = true
	m.scheduler.Drain()
}

// interrupt ends the contexts of the jobs, after ctx has ended.
func (m *member) interrupt(ctx context.Context) {
	m.cancelJobs(fmt.Errorf("worker is stopping: %w", retry.Why(ctx)))
}

// yield lets handlers run before a write, so that the completions of short jobs share its transaction. It reports
// whether that has caused events.
func (m *member) yield() bool {
	runtime.Gosched()
	return m.runEvents() > 0
}

// runEvents runs the events that are waiting, and returns how many.
func (m *member) runEvents() (n int) {
	for ; n < eventsMax && len(m.events) > 0; n++ {
		(<-m.events)()
	}
	return n
}

// loseJobs waits for the goroutines of the jobs when the loop has ended. Nothing is written any more.
func (m *member) loseJobs() {
	if m.running > 0 && m.conf.Lost != nil {
		m.conf.Lost(m.running)
	}
	for m.pollWaiters(); m.running > 0; m.pollWaiters() {
		(<-m.events)()
	}
	why := context.Cause(m.ctx)
	if !errors.Is(why, ErrClaimLost) {
		why = ErrClaimLost
	}
	for j := range m.jobs {
		m.close(j, why)
	}
}

// step does what the scheduler decides, and sets the alarm for the next step.
func (m *member) step(alarm *time.Timer) {
	if m.pollWaiters(); m.ctx.Err() != nil {
		return
	}
	slots := scheduler.Slots{Free: m.freeSlots(), Running: m.running, Exhausted: m.slots.Exhausted()}
	m.resumed = m.gate.Paused()
	if m.resumed != nil { // a job would wait at the gate with its claim and a permit of the rates
		slots.Free = 0
	}
	m.scheduler.SetRoom(m.memory.lastRoom())
	plan := m.scheduler.Step(time.Now().UnixMilli(), slots)
	for _, claim := range plan.Ended {
		m.close(claim, nil)
	}
	for _, claim := range plan.Lost {
		m.close(claim, ErrClaimLost)
	}
	for _, claim := range plan.Start {
		m.start(claim)
	}
	for _, claim := range plan.Restart {
		if j := m.jobs[claim]; j != nil {
			j.admitted = true
		}
	}
	for _, claim := range plan.Bury {
		m.bury(claim)
	}
	for _, claim := range plan.Expire {
		m.expire(claim)
	}
	if len(plan.Restart)+len(plan.Bury)+len(plan.Expire) > 0 {
		m.wake.Notify() // the next step continues with those
	}
	m.conf.Store.Tally.Move(plan.Moved)
	m.submit(plan.Requests)
	for _, shard := range m.scheduler.Shards() {
		m.watchShard(shard)
	}
	if plan.Wake > 0 {
		alarm.Reset(time.Duration(min(plan.Wake, time.Hour.Milliseconds())) * time.Millisecond)
	}
}

// reportExpired logs and reports the expired jobs that were deleted since its last call.
func (m *member) reportExpired() {
	if m.expired > 0 {
		drop := hooks.Drop{Recipe: hooks.Queue, Name: m.conf.Store.Name, Reason: hooks.Expired, Count: m.expired}
		report.Drop(m.conf.Client.Hooks(), m.conf.Store.Log, drop, "deleted jobs that did not start within their TTL", "last", m.lastExpired)
		m.expired = 0
	}
}

// submit sends reads at once, and collects writes for flush.
func (m *member) submit(requests []*scheduler.Request) {
	m.pending += len(requests)
	for _, r := range requests {
		if !r.ReadOnly {
			m.writes = append(m.writes, r)
			continue
		}
		m.tasks.Go(func() {
			res, err := m.read(r.Txn)
			if m.abort(err); err == nil {
				m.respond([]*scheduler.Request{r}, []*schema.Response{res})
			}
		})
	}
}

// flush passes the collected writes to the completer, with the completions that have waited for a transaction to share.
func (m *member) flush() {
	if len(m.writes) > 0 {
		m.submit(m.scheduler.Piggyback())
		m.completer.add(m.writes)
		m.writes = nil
	}
}

// respond passes responses to the scheduler.
func (m *member) respond(requests []*scheduler.Request, responses []*schema.Response) {
	m.post(func() {
		m.pending -= len(requests)
		for i, r := range requests {
			r.Complete(responses[i])
		}
	})
}

// read repeats a read until it has a response or the member must end.
func (m *member) read(t schema.Txn) (res *schema.Response, err error) {
	err = retry.While(m.ctx, retriable, func() (err error) {
		res, err = m.queue.Do(m.ctx, t)
		return err
	})
	return res, err
}

// retriable reports whether the same member can repeat a request after err.
func retriable(err error) bool {
	return client.IsTransient(err) && !errors.Is(err, client.ErrClusterChanged)
}

// upkeep does the periodic work.
func (m *member) upkeep() {
	now := time.Now()
	m.samples = append(m.samples, sample{at: now, revision: int64(m.conf.Client.Seen())})
	for len(m.samples) > 1 && now.Sub(m.samples[1].at) > sweepAge {
		m.samples = m.samples[1:]
	}
	m.scheduler.Upkeep()
	m.conf.Store.Tally.Upkeep(now)
	m.reportStarts(now)
	m.reportUnfinished(now)
	m.memory.prune(now)
	m.followRoom()
	m.reportExpired()
	if now.Sub(m.swept) > sweepInterval && now.Sub(m.samples[0].at) > sweepAge {
		m.swept = now
		m.scheduler.Sweep(m.samples[0].revision)
	}
	m.upkeeps++
	if queue := m.conf.Store.Last(); len(queue.Old) > 0 && !m.draining && !m.forgetting && m.scheduler.Maintains(m.upkeeps) {
		m.forgetting = true
		m.tasks.Go(func() {
			// After an error a later upkeep tries again.
			if _, err := queue.ForgetShards(m.ctx); err != nil && !errors.Is(err, client.ErrConflict) && m.ctx.Err() == nil {
				m.conf.Store.Subject().Trouble("cannot remove old shards", err)
			}
			m.post(func() { m.forgetting = false })
		})
	}
}
