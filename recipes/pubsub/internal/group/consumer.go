package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// consumer handles one partition, from its claim to its release.
type consumer struct {
	member    *member
	partition int
	started   time.Time
	adopted   bool // the claim existed at the start

	// The member uses these: moved at any time, and the others after run has returned.
	moved    client.Revision // of the latest Seek that the consumer was told about
	token    client.Revision // create revision of the owner key; zero before the claim
	released bool            // the claim is given up, or lost
	err      error

	// The contexts end in this order.
	reading     context.Context // ends when no more calls may start
	stopReading context.CancelFunc
	handling    context.Context // of the handlers; ends when the consumer has failed, or drained for too long
	fail        context.CancelCauseFunc
	writing     context.Context // of cursor writes; ends later, so that the last one is made
	stopWriting context.CancelFunc

	check wakeup.Signal // a Seek may have moved the cursor
	dirty wakeup.Signal // the cursor has changed
	room  wakeup.Signal // the window may have room

	startable wakeup.Signal // a message may be ready to start
	retryTurn chan struct{} // capacity 1: held while ensureSlot waits for the pool

	turn chan struct{} // capacity 1: held for a write of the cursor; protects slot
	slot *store.Slot

	serving sync.WaitGroup // startReady, reportBlocked, and the goroutines of the queues

	mu        sync.Mutex // protects what follows, and the deliveries and queues
	window    window
	queues    map[uint64]*queue   // by the hash of their key
	ready     []*delivery         // first in their queues, and wait for a slot; by offset
	running   map[*Call]time.Time // since when
	handover  redelivery.Handover
	resumed   chan struct{} // nil unless the handover has paused the partition; closed when that ends
	leaving   []*delivery   // wait for another member; see awaitSuccessor
	succeeded bool          // a message has, without a commit, since the last snapshot
	batchMax  int           // the size of the next batch; see resize

	newestSuccess store.Offset // mu protects it too; see urgent
}

func newConsumer(ctx context.Context, m *member, partition int, token client.Revision) *consumer {
	c := &consumer{
		member: m, partition: partition, token: token, adopted: token != 0, started: time.Now(), batchMax: max(m.BatchMax, 1),
		check: wakeup.New(), dirty: wakeup.New(), room: wakeup.New(), turn: make(chan struct{}, 1),
		startable: wakeup.New(), retryTurn: make(chan struct{}, 1),
		queues: make(map[uint64]*queue), running: make(map[*Call]time.Time),
	}
	c.reading, c.stopReading = context.WithCancel(ctx)
	var cancel context.CancelCauseFunc
	c.handling, cancel = context.WithCancelCause(client.WithoutReserve(context.WithoutCancel(ctx)))
	c.fail = func(err error) { cancel(err); c.stopReading() }
	c.writing, c.stopWriting = context.WithCancel(client.WithReserve(m.session.LeaseContext()))
	return c
}

// run claims the partition, consumes it and releases it.
func (c *consumer) run() error {
	defer context.AfterFunc(c.member.session.Context(), c.sessionEnded)()
	var closing sync.WaitGroup
	closing.Go(func() {
		<-c.handling.Done()
		if !errors.Is(context.Cause(c.handling), errClosing) { // Close has its own limits
			backoff.Sleep(c.writing, c.member.session.StopTime()+c.member.session.Client().RequestTimeout())
			c.stopWriting()
		}
	})
	defer closing.Wait()
	defer c.stopWriting()

	err := c.claim()
	if err == nil {
		err = c.consume()
	}
	c.fail(store.ErrLost)
	switch {
	case errors.Is(err, store.ErrLost):
		c.released = true
		lifecycle.DeleteFinished(c.member.topic.Client, c.member.session, c.member.deleteClaim(c.partition))
	case c.token != 0 && !errors.Is(err, store.ErrMoved): // after a Seek the next consumer continues with the claim
		err = c.leave(err)
	}
	return err
}

// sessionEnded ends the handlers' context.
func (c *consumer) sessionEnded() {
	if lifecycle.Closing(c.member.session) {
		c.fail(errClosing)
	} else {
		c.fail(store.ErrLost)
	}
}

// claim creates the owner key, unless the consumer continues with an existing one.
func (c *consumer) claim() error {
	m, key := c.member, c.member.keys.Owner(c.partition)
	if c.token != 0 {
		return nil
	}
	return m.topic.Persist(c.reading, func() error {
		res, err := m.topic.Txn().If(client.Missing(key), client.Exists(m.keys.Members+m.id)).
			Then(client.OpPut(key, []byte(m.id), client.WithLease(m.session.ID())), client.OpGet(key)).
			Else(client.OpGet(key)).Commit(c.reading)
		if err != nil {
			return err
		}
		kvs := res.Results[len(res.Results)-1].Get.KVs
		if len(kvs) == 0 || string(kvs[0].Value) != m.id {
			return store.ErrLost
		}
		c.token = kvs[0].CreateRevision
		return nil
	})
}

// consume handles messages until the consumer is released, which is no error, or fails.
func (c *consumer) consume() error {
	m := c.member
	owned := client.CreateRevision(m.keys.Owner(c.partition)).Equal(c.token)
	slot, found, opened, err := m.topic.OpenSlot(c.reading, m.keys.Cursor(c.partition), owned)
	if err != nil {
		return err
	}
	if found == nil {
		return fmt.Errorf("cursor of partition %d: %w", c.partition, presence.ErrRejoin)
	}
	cursor := *found
	cursor.Owner, cursor.Open, cursor.Seq = m.id, true, cursor.Seq+1
	cursor.Blocked = false
	cursor.Succeeded = cmp.Or(cursor.Succeeded, time.Now().UnixMilli())
	if err := slot.Put(c.reading, cursor.Encode()); err != nil {
		return err
	}
	var drainBegan atomic.Pointer[time.Time]
	slot.OnNoSpace = func() { // space is awaited no longer than the handlers
		if began := drainBegan.Load(); began != nil && time.Since(*began) >= m.DrainTimeout {
			c.stopWriting()
		}
	}
	c.mu.Lock()
	c.slot, c.window = slot, window{found: *found, cursor: cursor, bytesMax: windowsBytes / m.topic.Partitions}
	c.mu.Unlock()

	drained := make(chan struct{})
	var storing sync.WaitGroup
	storing.Go(func() { c.storeCursor(drained) })
	c.serving.Go(c.startReady)
	c.serving.Go(c.reportBlocked)
	err = c.read(found, opened)
	c.stopReading()
	drainBegan.Store(new(time.Now()))
	c.drain()
	failure := c.failure()
	// A commit in flight must be resolved before the last one.
	close(drained)
	defer time.AfterFunc(c.member.session.Client().RequestTimeout(), c.stopWriting).Stop()
	storing.Wait()
	return cmp.Or(failure, err, c.failure())
}

// read dispatches the messages after a cursor until reading ends, which is no error. If the cursor was left open, its
// owner died, and the first messages that existed at the revision opened are suspects.
func (c *consumer) read(from *store.Cursor, opened client.Revision) error {
	suspects := 0
	if from.Open {
		suspects = WindowMessages
		c.resize(c.member.BatchMax / 2)
	}
	for b, err := range c.member.topic.Read(c.reading, c.partition, from.Position()) {
		var placement store.Placement
		if err == nil {
			placement, err = c.member.placementFor(c.reading, b.Messages)
		}
		if c.reading.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		for i, m := range b.Messages {
			d := &delivery{offset: m.Offset, record: m.Record, published: m.Time, timeout: m.Timeout(c.member.Timeout), message: m}
			if i+1 == len(b.Messages) || b.Messages[i+1].Offset.Revision != m.Offset.Revision {
				d.next.Revision, d.next.From = m.Offset.Revision, b.Position.From
			}
			skip := from.Handled(m.Offset) || !c.member.gets(m, placement)
			if !skip && suspects > 0 && m.Offset.Revision <= opened {
				d.suspicion = redelivery.Suspect
				suspects--
			}
			if !c.awaitDispatch(d, skip) {
				return nil
			}
		}
		c.mu.Lock()
		if len(c.window.deliveries) == 0 {
			c.window.moveTo(b.Position)
		}
		c.mu.Unlock()
	}
	return nil
}

// placementFor reads the group's placement if one of the messages was redriven to it. Otherwise it returns the zero value.
func (m *member) placementFor(ctx context.Context, messages []*store.Message) (store.Placement, error) {
	redriven := func(msg *store.Message) bool { return msg.Header[store.HeaderGroup] == m.Name }
	if !slices.ContainsFunc(messages, redriven) {
		return store.Placement{}, nil
	}
	return m.topic.Placement(ctx, m.keys)
}

// gets reports whether the group gets a message. It logs a redriven copy that a replay has made a duplicate.
func (m *member) gets(msg *store.Message, placement store.Placement) bool {
	if !msg.For(m.Name) {
		return false
	}
	if placement.Replays(msg) {
		m.log.Warn("skipping a redriven message, because the group's replay includes it", "offset", msg.Header[store.HeaderOrigin])
		return false
	}
	return true
}

// drain waits for the running calls, and ends their context after the drain timeout. After a handover none runs.
func (c *consumer) drain() {
	defer time.AfterFunc(c.member.DrainTimeout, func() { c.fail(errDrained) }).Stop()
	c.serving.Wait()
}

// leave gives up the partition, and stores the cursor unless the consumer has failed.
func (c *consumer) leave(failure error) error {
	m, key := c.member, c.member.keys.Owner(c.partition)
	if m.pool.Abandoned() > 0 {
		m.announce(c.writing)
	}
	if failure == nil {
		failure = c.commit(func(next *store.Cursor) []client.Op {
			next.Open = false
			return []client.Op{client.OpDelete(key)}
		})
		c.released = failure == nil
	}
	if !c.released { // if this fails too, the member starts another consumer for the claim, or deletes it
		ctx, cancel := context.WithTimeout(client.WithReserve(m.session.LeaseContext()), attempt.Grace)
		defer cancel()
		_, err := m.topic.Txn().If(client.CreateRevision(key).Equal(c.token)).Then(client.OpDelete(key)).Commit(ctx)
		c.released = err == nil
	}
	if c.released {
		c.claimForSuccessor()
	}
	return failure
}

// claimForSuccessor claims the released partition for the member that a message waits for. If that fails, or another
// member is faster, the next owner decides again.
func (c *consumer) claimForSuccessor() {
	m := c.member
	id := c.successor()
	lease, listed := m.seen.Load().leases[id]
	if !listed {
		return
	}
	ctx, cancel := context.WithTimeout(client.WithReserve(m.session.Context()), attempt.Grace)
	defer cancel()
	key := m.keys.Owner(c.partition)
	_, _ = m.topic.Txn().If(client.Missing(key), client.Exists(m.keys.Members+id)).
		Then(client.OpPut(key, []byte(id), client.WithLease(lease))).Commit(ctx)
}
