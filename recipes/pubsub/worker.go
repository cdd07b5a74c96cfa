package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// A worker stores its cursor when so many messages were handled, or that long
	// after the first of them.
	commitMessages = 64
	commitPause    = 50 * time.Millisecond
	// workerWindow limits the messages of a partition that were read and are not
	// below the cursor: beyond, a worker waits for the oldest. The partitions of a
	// topic also share windowsBytes evenly.
	workerWindow = 256
	windowsBytes = 16 << 20
)

// worker handles one partition, as long as this member owns it.
type worker struct {
	member *member
	share

	ctx     context.Context // of handlers: ends when the partition is lost
	cancel  context.CancelCauseFunc
	reading context.Context // ends when nothing more is to be begun
	stop    context.CancelFunc
	// writes is for the cursor. It outlasts ctx by closeTimeout, so that a write
	// that is under way is resolved and the last one is made.
	writes    context.Context
	endWrites context.CancelFunc

	check chan struct{} // capacity 1: look whether the cursor was moved
	dirty chan struct{} // capacity 1: there is something to store
	room  chan struct{} // capacity 1: the window has shrunk
	over  chan struct{} // closed when no handler is waited for any more

	turn chan struct{} // capacity 1: one transaction with the cursor at a time; protects slot
	slot slot

	handlers sync.WaitGroup
	// After a crash, the first so many messages up to a revision are probed. Owned by read.
	suspects int
	opened   client.Revision

	mu sync.Mutex // protects what follows
	progress
	lineups map[string]*lineup
	pool    pool
	running map[*attempt]time.Time // since when
	longest time.Duration          // of the calls that have returned; negative before the first
}

// share is a worker's part of the topic.
type share struct {
	partition int
	token     client.Revision // create revision of the owner's key; zero before it is ours
	moved     client.Revision // the latest seek that it knows of; owned by the member
	err       error           // why run returned; readable then, as given is
	given     bool            // the claim is given back, or lost
}

// progress is how far a worker has come.
type progress struct {
	start   cursor      // as it was found
	reached Offset      // of the last message that was begun
	cur     cursor      // without what the window has
	window  []*delivery // begun and not all handled, in order
	bytes   int         // of the window
	handled int         // since the cursor was stored
}

// lineup is the messages of one key, which are handled one at a time.
type lineup struct{ queue []*delivery }

func newWorker(ctx context.Context, m *member, p int, token client.Revision) *worker {
	w := &worker{
		member: m, share: share{partition: p, token: token, moved: m.seen.moved},
		check: make(chan struct{}, 1), dirty: make(chan struct{}, 1), room: make(chan struct{}, 1),
		over: make(chan struct{}), turn: make(chan struct{}, 1),
		lineups: make(map[string]*lineup), pool: pool{more: make(chan struct{}, 1)},
		running: make(map[*attempt]time.Time), longest: -1,
	}
	w.ctx, w.cancel = context.WithCancelCause(client.WithoutReserve(context.WithoutCancel(ctx)))
	w.reading, w.stop = context.WithCancel(ctx)
	return w
}

// release lets the worker drain and give the partition back. Unless it is urgent, it
// does so only if no handler runs, or all of them have been quick.
func (w *worker) release(urgent bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, began := range w.running {
		if !urgent && (w.longest < 0 || max(w.longest, time.Since(began)) >= slowCall) {
			return
		}
	}
	w.stop()
}

// enter notes that a handler starts. It returns false if none may start any more.
func (w *worker) enter(a *attempt) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reading.Err() != nil {
		return false
	}
	w.running[a] = time.Now()
	return true
}

func (w *worker) exit(a *attempt) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.longest = max(w.longest, time.Since(w.running[a]))
	delete(w.running, a)
}

// errDrained: the DrainTimeout is over.
var errDrained = errors.New("drain timeout expired")

// run owns the partition from the claim to the release.
func (w *worker) run() error {
	session := w.member.session.Context()
	defer context.AfterFunc(session, func() { w.cancel(ErrLost) })()
	w.writes, w.endWrites = context.WithCancel(client.WithReserve(session))
	var closing sync.WaitGroup
	closing.Go(func() {
		<-w.ctx.Done()
		w.stop()
		backoff.Sleep(w.writes, closeTimeout)
		w.endWrites()
	})
	defer closing.Wait()
	defer w.endWrites()

	err := w.claim(w.reading)
	if err == nil {
		err = w.work()
	}
	w.cancel(ErrLost)
	if w.token != 0 && !errors.Is(err, ErrLost) && !errors.Is(err, errMoved) {
		err = w.leave(err)
	}
	w.given = w.given || errors.Is(err, ErrLost)
	return err
}

// work handles messages until the worker is released, which is no error, or has
// failed. No handler is waited for when it returns.
func (w *worker) work() error {
	if err := w.open(w.reading); err != nil {
		return err
	}
	stored := make(chan struct{})
	go func() {
		defer close(stored)
		w.store()
	}()
	if w.member.conf.batchMax > 0 {
		w.handlers.Go(w.serveBatches)
	}
	err := w.read()
	w.stop()
	w.drain()
	if cause := w.failure(); cause != nil {
		err = cause
	}
	// A commit that is under way must be resolved before the last one.
	close(w.over)
	closing := time.AfterFunc(closeTimeout, w.endWrites)
	<-stored
	closing.Stop()
	return cmp.Or(err, w.failure())
}

// failure returns why the worker has failed, or nil.
func (w *worker) failure() error {
	if cause := context.Cause(w.ctx); !errors.Is(cause, errDrained) {
		return cause
	}
	return nil
}

// claim makes the owner's key, unless the worker goes on with one.
func (w *worker) claim(ctx context.Context) error {
	m := w.member
	key := m.group.keys.owner(w.partition)
	if w.token != 0 {
		return nil
	}
	return m.group.topic.persist(ctx, m.epoch, func() error {
		res, err := m.group.topic.client.Txn().
			If(client.Missing(key), client.Exists(m.group.keys.member(m.id))).
			Then(client.OpPut(key, []byte(m.id), client.WithLease(m.session.ID()))).
			Else(client.OpGet(key)).Commit(ctx)
		switch {
		case err != nil:
			return err
		case res.Succeeded:
			w.token = res.Revision
			return nil
		}
		kvs := res.Results[0].Get.KVs
		if len(kvs) == 0 || string(kvs[0].Value) != m.id {
			return ErrLost
		}
		w.token = kvs[0].CreateRevision // by an earlier attempt
		return nil
	})
}

// open reads the cursor and marks it as in use. One that was left in use belonged to
// a worker that died: one of its messages may be why.
func (w *worker) open(ctx context.Context) error {
	g := w.member.group
	w.slot = slot{
		topic: g.topic, epoch: w.member.epoch, key: g.keys.cursor(w.partition),
		guard: []client.Compare{client.CreateRevision(g.keys.owner(w.partition)).Equal(w.token)},
	}
	var res *client.GetResult
	err := g.topic.persist(ctx, w.member.epoch, func() (err error) {
		res, err = g.topic.client.Get(ctx, w.slot.key)
		return err
	})
	if err != nil {
		return err
	}
	if len(res.KVs) == 0 {
		return fmt.Errorf("cursor of partition %d: %w", w.partition, errRejoin)
	}
	w.slot.mod = res.KVs[0].ModRevision
	if w.cur, err = parseCursor(res.KVs[0].Value); err != nil {
		return err
	}
	if w.cur.Open {
		w.suspects, w.opened = workerWindow, res.Revision
	}
	w.start = w.cur
	w.cur.Owner, w.cur.Open = w.member.id, true
	w.cur.Seq++
	return w.slot.put(ctx, w.cur.encode())
}

// leave gives the partition back, with the cursor unless the worker has failed.
func (w *worker) leave(failure error) error {
	key := w.member.group.keys.owner(w.partition)
	if failure == nil {
		failure = w.commit(true)
		w.given = failure == nil
	}
	if !w.given {
		ctx, cancel := context.WithTimeout(w.member.session.Context(), abandonAfter)
		defer cancel()
		_, err := w.member.group.topic.client.Txn().
			If(client.CreateRevision(key).Equal(w.token)).Then(client.OpDelete(key)).Commit(ctx)
		w.given = err == nil // otherwise the member starts another worker for the claim, or deletes it
	}
	return failure
}

// read hands out the partition's messages in order, until there is a reason to
// stop; nil when the worker was released.
func (w *worker) read() error {
	g := w.member.group
	start := w.start
	reader := sequence.NewReader(g.topic.client, g.topic.keys.one(w.partition))
	for b, err := range reader.Read(w.reading, start.position()) {
		if w.reading.Err() != nil {
			return nil
		}
		if err != nil {
			return readError(err)
		}
		messages := decodeBatch(b.Entries)
		for i, m := range messages {
			m.partition = w.partition
			d := &delivery{message: m, worker: w, at: sequence.Position{Revision: m.offset.Revision, From: b.Position.From}}
			d.last = i+1 == len(messages) || messages[i+1].offset.Revision != m.offset.Revision
			if len(start.Failures)+len(start.Crashes) > 0 {
				o := m.offset.String()
				d.failures, d.crashes, d.retryAt = start.Failures[o], start.Crashes[o], start.Retries[o]
			}
			group, redriven := m.header[headerGroup]
			d.handled = start.handled(m.offset) || redriven && group != g.name
			if !w.begin(d) {
				return nil
			}
		}
		w.idle(b.Position)
	}
	return nil
}

// begin lets a message be handled, when there is room in the window. It returns
// false when nothing is to be begun any more.
func (w *worker) begin(d *delivery) bool {
	if !w.admit(d) {
		return false
	}
	switch {
	case d.handled:
		w.advance()
	case w.suspect(d):
		w.probe(d)
	case w.member.conf.batchMax > 0:
		w.gather(d)
	default:
		w.lineUp(d)
	}
	return w.reading.Err() == nil
}

// admit adds a message to the window when there is room.
func (w *worker) admit(d *delivery) bool {
	size, limit := d.message.bytes(), windowsBytes/w.member.group.topic.partitions
	for {
		w.mu.Lock()
		fits := len(w.window) == 0 || len(w.window) < workerWindow && w.bytes+size <= limit
		if fits {
			w.window, w.bytes, w.reached = append(w.window, d), w.bytes+size, d.message.offset
		}
		w.mu.Unlock()
		if fits {
			return true
		}
		select {
		case <-w.room:
		case <-w.reading.Done():
			return false
		}
	}
}

// suspect reports whether a message may have killed an earlier owner and can be
// probed now. One that has to wait, for its key or its backoff, was not running.
func (w *worker) suspect(d *delivery) bool {
	if d.crashes == 0 && (w.suspects == 0 || d.message.offset.Revision > w.opened) {
		return false
	}
	w.suspects = max(w.suspects-1, 0)
	w.mu.Lock()
	waits := slices.ContainsFunc(w.window, func(e *delivery) bool {
		return e != d && !e.handled && (w.member.conf.batchMax > 0 || e.message.key != "" && e.message.key == d.message.key)
	})
	w.mu.Unlock()
	return !waits && (w.member.conf.batchMax > 0 || d.inheritedPause() <= 0)
}

// probe stores that a message's attempt has begun, so that the next owner knows of it
// if the process dies, and begins no other message meanwhile. It waits for one
// attempt only, and for a slow one only if a crash could make it a dead letter soon.
func (w *worker) probe(d *delivery) {
	conf := &w.member.conf
	if d.crashes >= conf.maxCrashes {
		a := &attempt{worker: w, deliveries: []*delivery{d}}
		a.observe(w.ctx)
		a.report(ErrCrashed, true)
		w.bury(d, ErrCrashed)
		return
	}
	tried := make(chan struct{})
	w.mu.Lock()
	d.probing = tried
	w.mu.Unlock()
	if err := w.commit(false); err != nil {
		w.cancel(err)
		w.stop()
		return
	}
	if conf.batchMax > 0 { // batches keep the order of the partition, so the others wait for all attempts
		over := make(chan struct{})
		w.handlers.Go(func() {
			defer close(over)
			d.handle()
		})
		select {
		case <-over:
			if !d.isHandled() {
				w.stop()
			}
		case <-w.reading.Done():
		}
		return
	}
	var slow <-chan time.Time
	if d.crashes == 0 && conf.maxCrashes > 1 {
		slow = time.After(slowCall)
	}
	w.lineUp(d)
	select {
	case <-tried:
	case <-slow:
	case <-w.reading.Done():
	}
}

// lineUp puts a message behind those of its key.
func (w *worker) lineUp(d *delivery) {
	key := "k" + d.message.key
	if d.message.key == "" {
		key = d.message.offset.String() // it need not wait for any other
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.lineups[key]; l != nil {
		l.queue = append(l.queue, d)
		return
	}
	l := &lineup{queue: []*delivery{d}}
	w.lineups[key] = l
	w.handlers.Add(1)
	go w.serve(l, key)
}

// serve handles the messages of a key, one after the other.
func (w *worker) serve(l *lineup, key string) {
	defer w.handlers.Done()
	for {
		w.mu.Lock()
		if len(l.queue) == 0 || w.reading.Err() != nil {
			delete(w.lineups, key)
			w.mu.Unlock()
			return
		}
		d := l.queue[0]
		l.queue = l.queue[1:]
		w.mu.Unlock()
		d.handle()
		if !d.isHandled() {
			// The worker is ending. Nothing of this key comes before d: its line stays, and
			// nobody serves it, even if reading goes on for a moment.
			return
		}
	}
}

// drain waits for the handlers that run, and ends their context when it takes too
// long.
func (w *worker) drain() {
	timer := time.AfterFunc(w.member.conf.drain, func() { w.cancel(errDrained) })
	w.handlers.Wait()
	timer.Stop()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.window {
		d.probing = nil // it was never called
	}
}
