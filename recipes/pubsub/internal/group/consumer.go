package group

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// consumer handles one partition, from its claim to its release. It connects the parts, reads the messages for them,
// and shuts them down.
type consumer struct {
	conf      *Config
	self      *membership
	partition int

	life        *lifetime
	tracker     *tracker
	cursor      *cursorWriter
	dispatcher  *dispatcher
	retrier     *retrier
	blockedKeys *blockedLog

	// Owned by the member's goroutine.
	moved client.Revision // of the latest Seek or Bury that the consumer was told about

	// Owned by the goroutine of run. The member reads them after that has returned.
	token    client.Revision // create revision of the owner key; zero before the claim
	released bool            // the claim is given up, or lost
	// progress is the last snapshot of this consumer or, until that has opened the cursor, of the previous one. It may be nil.
	progress *store.Cursor
	err      error
}

// run claims the partition, consumes it and releases it.
func (c *consumer) run() error {
	defer context.AfterFunc(c.self.session.Context(), c.sessionEnded)()
	var closing sync.WaitGroup
	closing.Go(func() {
		<-c.life.handling.Done()
		if !errors.Is(context.Cause(c.life.handling), errClosing) { // Close has its own limits
			backoff.Sleep(c.cursor.writing, c.self.session.StopTime()+c.self.session.Client().RequestTimeout())
			c.cursor.stopWriting()
		}
	})
	defer closing.Wait()
	defer c.cursor.stopWriting()
	defer c.life.fail(store.ErrLost) // for a panic, after which closing would otherwise never return

	err := c.claim()
	if err == nil {
		err = c.consume()
	}
	c.life.fail(store.ErrLost)
	switch {
	case errors.Is(err, store.ErrLost):
		c.released = true
		lifecycle.DeleteFinished(c.self.topic.Client, c.self.session, c.self.deleteClaim(c.partition))
	case c.token != 0 && !errors.Is(err, store.ErrMoved): // after a Seek or Bury the next consumer continues with the claim
		err = c.leave(err)
	}
	return err
}

// sessionEnded ends the handlers' context.
func (c *consumer) sessionEnded() {
	if lifecycle.Closing(c.self.session) {
		c.life.fail(errClosing)
	} else {
		c.life.fail(store.ErrLost)
	}
}

// claim creates the owner key, unless the consumer continues with an existing one.
func (c *consumer) claim() error {
	m := c.self
	key := m.keys.Owner(c.partition)
	if c.token != 0 {
		return nil
	}
	return m.topic.Persist(c.life.reading, func() error {
		res, err := m.topic.Txn().If(client.Missing(key), client.Exists(m.keys.Members+m.id)).
			Then(client.OpPut(key, []byte(m.id), client.WithLease(m.session.ID())), client.OpGet(key)).
			Else(client.OpGet(key)).Commit(c.life.reading)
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
	owned := client.CreateRevision(c.self.keys.Owner(c.partition)).Equal(c.token)
	opened, err := c.cursor.open(c.life.reading, owned, c.resume)
	if err != nil {
		return err
	}
	c.tracker.open(opened, windowsBytes/c.self.topic.Partitions)

	background, stopBackground := context.WithCancel(context.WithoutCancel(c.cursor.writing))
	var storing sync.WaitGroup
	storing.Go(func() { c.cursor.run(background.Done()) })
	storing.Go(func() { c.cursor.watch(background, owned) })
	storing.Go(func() { c.blockedKeys.run(c.life.reading) })
	c.dispatcher.start(c.retrier.handle)
	err = c.read(&opened.found, opened.revision)

	c.life.stopReading()
	c.cursor.beginDrain()
	c.drain()
	failure := c.life.failure()
	// A commit in flight must be resolved before the last one.
	stopBackground()
	defer time.AfterFunc(c.self.session.Client().RequestTimeout(), c.cursor.stopWriting).Stop()
	storing.Wait()
	c.progress = new(c.tracker.snapshot())
	return cmp.Or(failure, err, c.life.failure())
}

// resume returns the cursor from which to continue. If Bury has stopped the previous consumer, the stored cursor lacks that
// consumer's last results, and is open although nothing has crashed. Seek, unlike Bury, replaces the cursor's owner.
func (c *consumer) resume(stored store.Cursor) store.Cursor {
	if c.progress == nil || stored.Owner != c.self.id {
		c.progress = nil
		return stored
	}
	for _, o := range stored.Acked {
		c.progress.Ack(o)
	}
	c.progress.Open = false
	return *c.progress
}

// read dispatches the messages after a cursor until reading ends, which is no error. If the cursor was left open, its
// owner died, and the first messages that existed at the revision opened are suspects.
func (c *consumer) read(from *store.Cursor, opened client.Revision) error {
	suspects := 0
	if from.Open {
		suspects = WindowMessages
		c.dispatcher.resize(c.conf.BatchMax / 2)
	}
	for b, err := range c.self.topic.Read(c.life.reading, c.partition, from.Position()) {
		var placement store.Placement
		if err == nil {
			placement, err = c.placementFor(c.life.reading, b.Messages)
		}
		if c.life.stopped() {
			break
		}
		if err != nil {
			return err
		}
		for i, m := range b.Messages {
			d := &delivery{
				offset: m.Offset, record: m.Record, key: store.ShortKey(m.Key), published: m.Time, timeout: m.Timeout(c.conf.Timeout), message: m,
			}
			if i+1 == len(b.Messages) || b.Messages[i+1].Offset.Revision != m.Offset.Revision {
				d.next.Revision = m.Offset.Revision
				d.next.From = b.Position.From
			}
			skip := from.Handled(m.Offset) || !c.gets(m, placement)
			if !skip && suspects > 0 && m.Offset.Revision <= opened {
				d.suspicion = redelivery.Suspect
				suspects--
			}
			if !c.dispatcher.awaitDispatch(d, skip) {
				return nil
			}
		}
		c.tracker.moveIfIdle(b.Position)
	}
	return nil
}

// placementFor reads the group's placement if one of the messages was redriven to it. Otherwise it returns the zero
// value.
func (c *consumer) placementFor(ctx context.Context, messages []*store.Message) (store.Placement, error) {
	redriven := func(msg *store.Message) bool { return msg.Header[store.HeaderGroup] == c.conf.Name }
	if !slices.ContainsFunc(messages, redriven) {
		return store.Placement{}, nil
	}
	return c.self.topic.Placement(ctx, c.self.keys)
}

// gets reports whether the group gets a message. It logs a redriven copy that a replay has made a duplicate.
func (c *consumer) gets(msg *store.Message, placement store.Placement) bool {
	if !msg.For(c.conf.Name) {
		return false
	}
	if placement.Replays(msg) {
		c.conf.Log.Warn("skipping a redriven message, because the group's replay includes it", "offset", msg.Header[store.HeaderOrigin])
		return false
	}
	return true
}

// drain waits for the running calls, and ends their context after the drain timeout. After a handover none runs.
func (c *consumer) drain() {
	defer time.AfterFunc(c.conf.DrainTimeout, func() { c.life.fail(errDrained) }).Stop()
	c.dispatcher.wait()
}

// leave gives up the partition, and stores the cursor unless the consumer has failed.
func (c *consumer) leave(failure error) error {
	m := c.self
	key := m.keys.Owner(c.partition)
	if failure == nil {
		failure = c.cursor.commit(func(next *store.Cursor) []client.Op {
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
	return failure
}
