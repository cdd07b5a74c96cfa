package group

import (
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// blockedTick is how often a dispatcher checks whether its partition is blocked.
const blockedTick = time.Second

var keySeed = maphash.MakeSeed()

// queue is messages that are handled in order, one call at a time.
type queue struct {
	// id is the hash of the messages' key, which may be large. Keys that collide only wait for each other.
	id    uint64
	grown wakeup.Signal // with batches: waiting has grown

	// Protected by dispatcher.mu.
	waiting []*delivery

	// Protected by tracker.mu.
	began   time.Time // when the current message was first taken from waiting, or zero
	failing bool      // the current message has failed or is snoozed
}

func (q *queue) batched() bool { return q.grown != nil }

// dispatcherConfig is what a dispatcher needs.
type dispatcherConfig struct {
	partition int
	adopted   bool // the claim existed before the consumer
	batchMax  int  // zero without batches
	batchWait time.Duration
	log       *slog.Logger
	life      *lifetime
	tracker   *tracker
	slots     *slotPool
	rules     *rules
}

// handleFunc handles the next message or batch of a queue. It returns false if the queue must not continue.
type handleFunc func(ds []*delivery) bool

// dispatcher decides when the messages of a partition may run: in the order of their key, each in a slot, and not while
// a handover has paused the partition. It makes no requests. It is safe for concurrent use, but start must precede
// dispatch.
type dispatcher struct {
	conf   dispatcherConfig
	handle handleFunc

	serving   sync.WaitGroup // startReady, reportBlocked, and each serve
	startable wakeup.Signal  // a message may be ready to start
	retryTurn chan struct{}  // capacity 1: held while ensureSlot waits for the pool

	// mu protects the fields below, and those of delivery and queue that name it. It is taken before tracker.mu.
	mu        sync.Mutex
	queues    map[uint64]*queue   // by the hash of their key
	ready     []*delivery         // first in their queues, and wait for a slot; by offset
	batchSize int                 // of the next batch; see resize
	running   map[*Call]time.Time // since when
	handover  redelivery.Handover
	resumed   chan struct{} // nil unless the handover has paused the partition; closed when that ends
}

func newDispatcher(conf dispatcherConfig) *dispatcher {
	return &dispatcher{
		conf:      conf,
		startable: wakeup.New(),
		retryTurn: make(chan struct{}, 1),
		queues:    make(map[uint64]*queue),
		batchSize: max(conf.batchMax, 1),
		running:   make(map[*Call]time.Time),
	}
}

// start passes the dispatched messages to handle, until the consumer stops.
func (dp *dispatcher) start(handle handleFunc) {
	dp.handle = handle
	dp.serving.Go(dp.startReady)
	dp.serving.Go(dp.reportBlocked)
}

// wait returns when the consumer has stopped and each call of handle has returned.
func (dp *dispatcher) wait() { dp.serving.Wait() }

// awaitDispatch repeats dispatch until the window has room. It returns false if the consumer stops.
func (dp *dispatcher) awaitDispatch(d *delivery, skip bool) bool {
	for !dp.dispatch(d, skip) {
		select {
		case <-dp.conf.tracker.room:
		case <-dp.conf.life.reading.Done():
			return false
		}
	}
	return true
}

// dispatch adds a message to the window, and to its queue unless it is skipped. It returns false if there is no room.
func (dp *dispatcher) dispatch(d *delivery, skip bool) bool {
	var id uint64
	switch m := d.message; {
	case dp.conf.batchMax > 0:
	case m.Key == "": // it waits for no other
		id = maphash.Comparable(keySeed, m.Offset)
	default:
		id = maphash.String(keySeed, m.Key)
	}
	dp.mu.Lock()
	defer dp.mu.Unlock()
	added := dp.conf.tracker.add(d, skip)
	if !added {
		return false
	}
	if skip {
		return true
	}
	q, scheduled := dp.queues[id]
	if !scheduled {
		q = &queue{id: id}
		if dp.conf.batchMax > 0 {
			q.grown = wakeup.New()
		}
		dp.queues[id] = q
	}
	d.queue = q
	q.waiting = append(q.waiting, d)
	q.grown.Notify()
	if !scheduled {
		dp.schedule(q)
	}
	return true
}

// schedule makes the next message of an idle queue ready, or deletes the queue if it is empty. The caller holds mu.
func (dp *dispatcher) schedule(q *queue) {
	if len(q.waiting) == 0 {
		delete(dp.queues, q.id)
		return
	}
	d := q.waiting[0]
	if q.batched() || dp.conf.rules.hangsHere(d) { // a batch must fill first, and a message that hangs is not called
		dp.serving.Go(func() { dp.serve(q) })
		return
	}
	i, _ := slices.BinarySearchFunc(dp.ready, d.offset, compareOffset)
	dp.ready = slices.Insert(dp.ready, i, d)
	dp.startable.Notify()
}

// startReady gives each slot that it gets to the ready message with the lowest offset, until the consumer stops. The
// pool serves its waiters in order, so the partitions of a member take turns.
func (dp *dispatcher) startReady() {
	for dp.awaitReady() {
		slot := dp.conf.slots.acquire(dp.conf.life.reading)
		if slot == nil {
			return
		}
		dp.mu.Lock()
		d := dp.ready[0]
		dp.ready = slices.Delete(dp.ready, 0, 1)
		dp.mu.Unlock()
		d.slot = slot
		dp.serving.Go(func() { dp.serve(d.queue) })
	}
}

// awaitReady waits until a message is ready and no handover is in progress. It returns false if the consumer stops.
func (dp *dispatcher) awaitReady() bool {
	for !dp.conf.life.stopped() {
		dp.mu.Lock()
		ready := len(dp.ready) > 0 && dp.resumed == nil
		dp.mu.Unlock()
		if ready {
			return true
		}
		select {
		case <-dp.startable:
		case <-dp.conf.life.reading.Done():
		}
	}
	return false
}

// serve handles the next message or batch of a queue. If the consumer stops before that, the queue stays and is not
// scheduled again, so that no later message overtakes it.
func (dp *dispatcher) serve(q *queue) {
	ds := dp.next(q)
	if len(ds) == 0 {
		return
	}
	more := dp.handle(ds)
	// Both in one step, so that the queue's next message is ready when startReady chooses one for the slot.
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.freeSlot(ds[0])
	if more {
		dp.schedule(q)
	}
}

// next takes the messages of a queue's next call, and waits for a batch to fill. It returns nil if the consumer stops.
func (dp *dispatcher) next(q *queue) []*delivery {
	var due <-chan time.Time
	late := dp.conf.batchWait <= 0
	for {
		if ds := dp.take(q, late); ds != nil {
			return ds
		}
		if due == nil {
			due = time.After(dp.conf.batchWait)
		}
		select {
		case <-q.grown:
		case <-due:
			late = true
		case <-dp.conf.life.reading.Done():
			return nil
		}
	}
}

// take removes the messages of its next call from a queue. Unless it is late, it returns nil if the batch can still
// grow.
func (dp *dispatcher) take(q *queue, late bool) []*delivery {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	n := min(len(q.waiting), dp.batchSize)
	full := n == dp.batchSize || q.waiting[0].requeued // which has waited before
	if dp.conf.batchMax > 1 {
		if i := slices.IndexFunc(q.waiting[:n], dp.conf.rules.needsOwnCall); i >= 0 {
			n = max(i, 1)
			full = true
		}
	}
	if !full && !late {
		return nil
	}
	ds := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	dp.conf.tracker.begin(q)
	return ds
}

// resize sets the size of the next batch. It is halved after a failure or crash, to find the message that has caused
// it.
func (dp *dispatcher) resize(size int) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.batchSize = max(1, min(size, dp.conf.batchMax))
}

// grow doubles the size of the next batch, after a success.
func (dp *dispatcher) grow() {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.batchSize = max(1, min(2*dp.batchSize, dp.conf.batchMax))
}

// requeue puts the unhandled messages of a batch at the front of their queue.
func (dp *dispatcher) requeue(ds []*delivery) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	q := ds[0].queue
	left := dp.conf.tracker.failBatch(q, ds)
	for _, d := range left {
		d.requeued = true
	}
	q.waiting = append(left, q.waiting...)
}

// admit waits until a call has a slot and no handover is in progress. exit must follow, unless it returns false: the
// consumer has stopped.
func (dp *dispatcher) admit(call *Call) bool {
	d := call.deliveries[0]
	for dp.ensureSlot(d) {
		dp.conf.slots.load.started.Add(1)
		resumed := dp.enter(call)
		if resumed == nil {
			return true
		}
		dp.freeSlot(d)
		select {
		case <-resumed:
		case <-dp.conf.life.reading.Done():
			return false
		}
	}
	return false
}

// ensureSlot waits for a free slot, unless the message has one. It returns false if the consumer stops.
//
// Messages that wait here alternate with the ready ones. If they went by their offsets, a few with short pauses
// would take all slots.
func (dp *dispatcher) ensureSlot(d *delivery) bool {
	if d.slot != nil {
		return true
	}
	select {
	case dp.retryTurn <- struct{}{}:
		d.slot = dp.conf.slots.acquire(dp.conf.life.reading)
		<-dp.retryTurn
	case <-dp.conf.life.reading.Done():
	}
	return d.slot != nil
}

// freeSlot gives up a message's slot, if it has one.
func (dp *dispatcher) freeSlot(d *delivery) {
	if d.slot != nil {
		d.slot.Release()
		d.slot = nil
	}
}

// sleep makes a message wait without a slot. It returns false if the consumer stops.
func (dp *dispatcher) sleep(d *delivery, pause time.Duration) bool {
	dp.freeSlot(d)
	return backoff.Sleep(dp.conf.life.reading, pause)
}

// enter records that a call starts. During a pause it does not, and returns a channel that is closed if that ends.
func (dp *dispatcher) enter(call *Call) (resumed <-chan struct{}) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if dp.resumed == nil {
		dp.running[call] = time.Now()
	}
	return dp.resumed
}

// exit records that a call has returned or was abandoned. The last one completes a handover.
func (dp *dispatcher) exit(call *Call) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	delete(dp.running, call)
	if dp.resumed != nil && len(dp.running) == 0 {
		dp.conf.life.stopReading()
	}
}

// handOver takes one step towards giving up the partition: it pauses or resumes the calls, or stops the consumer once
// no call runs. [redelivery.Handover] chooses the step.
func (dp *dispatcher) handOver(urgent bool) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.conf.tracker.view(func(w *window) { dp.handOverLocked(w, urgent) })
}

// handOverLocked decides on the step and takes it. The caller holds mu and tracker.mu.
func (dp *dispatcher) handOverLocked(w *window, urgent bool) {
	if dp.conf.life.stopped() {
		return
	}
	now := time.Now()
	partition := dp.describePartition(w, now, urgent)
	switch dp.handover.Step(now, dp.conf.slots.describe(), partition) {
	case redelivery.Continue:
		dp.resumeCalls()
	case redelivery.Pause:
		if dp.resumed == nil {
			dp.resumed = make(chan struct{})
		}
	case redelivery.Postpone:
		dp.conf.log.Warn("partition stays with this member until its running handlers have returned",
			"partition", dp.conf.partition, "running_for", slices.Max(partition.Running))
		dp.resumeCalls()
	case redelivery.Release:
		dp.conf.life.stopReading()
	}
}

// describePartition returns the state of the partition. The caller holds mu and tracker.mu.
func (dp *dispatcher) describePartition(w *window, now time.Time, urgent bool) redelivery.Partition {
	p := redelivery.Partition{
		OwnedFor: now.Sub(dp.conf.life.started),
		Adopted:  dp.conf.adopted && (!w.opened || len(w.found.Failures) > 0),
		Urgent:   urgent,
	}
	for _, began := range dp.running {
		p.Running = append(p.Running, now.Sub(began))
	}
	return p
}

// cancelHandover keeps the partition.
func (dp *dispatcher) cancelHandover() {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.handover = redelivery.Handover{}
	dp.resumeCalls()
}

// resumeCalls ends the partition's pause, if there is one. The caller holds mu.
func (dp *dispatcher) resumeCalls() {
	if dp.resumed != nil {
		close(dp.resumed)
		dp.resumed = nil
		dp.startable.Notify()
	}
}

// reportBlocked keeps Cursor.Blocked current, and logs its changes, until the consumer stops. A partition is blocked if
// its window is full, mostly of messages whose keys are stuck (rule report-blocked).
func (dp *dispatcher) reportBlocked() {
	var report redelivery.Blocked
	for backoff.Sleep(dp.conf.life.reading, blockedTick) {
		blocked := report.Update(time.Now(), dp.conf.slots.describe(), dp.describeWindow())
		at, changed := dp.conf.tracker.setBlocked(blocked)
		switch {
		case changed && blocked:
			dp.conf.log.Warn("partition is blocked at the limit of its window: all keys wait for unfinished messages; use a queue for long delays",
				"partition", dp.conf.partition, "after", at.after, "unfinished", at.unfinished, "handled", at.handled,
				"unfinished_limit", WindowMessages, "total_limit", spanMax)
		case changed:
			dp.conf.log.Warn("partition is no longer blocked", "partition", dp.conf.partition)
		}
	}
}

// describeWindow returns the state of the window.
func (dp *dispatcher) describeWindow() redelivery.Window {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	state := redelivery.Window{Ready: len(dp.ready) > 0}
	dp.conf.tracker.view(func(w *window) {
		state.Full = w.full
		state.Unfinished = make([]redelivery.Key, len(w.deliveries))
		for i, d := range w.deliveries {
			state.Unfinished[i] = redelivery.Key{Began: d.queue.began, Failing: d.queue.failing}
		}
	})
	return state
}
