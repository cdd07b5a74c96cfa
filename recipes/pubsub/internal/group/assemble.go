package group

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// newConsumer returns a consumer that stops when ctx ends. Unless token is zero, it continues with that claim.
func newConsumer(ctx context.Context, shared *runState, self *membership, partition int, token client.Revision) *consumer {
	conf := &shared.conf
	c := &consumer{conf: conf, self: self, partition: partition, token: token}
	c.life = newLifetime(ctx)
	c.tracker = newTracker(conf.RunID)
	c.cursor = newCursorWriter(self.session.LeaseContext(), cursorWriterConfig{
		topic:        self.topic,
		partition:    partition,
		key:          self.keys.Cursor(partition),
		memberID:     self.id,
		drainTimeout: conf.DrainTimeout,
		snapshot:     c.tracker.snapshot,
		unstored:     c.tracker.unstored,
		dirty:        c.tracker.dirty,
		life:         c.life,
	})
	rules := &rules{
		topic:     self.topic,
		partition: partition,
		crashes:   redelivery.CrashPolicy{MaxCrashes: conf.MaxCrashes},
		hangs:     &shared.slots.hangs,
		peers:     self.peers,
	}
	c.dispatcher = newDispatcher(dispatcherConfig{
		partition: partition,
		adopted:   token != 0,
		batchMax:  conf.BatchMax,
		batchWait: conf.BatchWait,
		log:       conf.Log,
		life:      c.life,
		tracker:   c.tracker,
		slots:     shared.slots,
		rules:     rules,
	})
	c.retrier = c.newRetrier(shared, rules)
	return c
}

// newRetrier connects a retrier, with its invoker and letterWriter, to the other parts.
func (c *consumer) newRetrier(shared *runState, rules *rules) *retrier {
	invoker := &invoker{
		handler:    c.conf.Handle,
		timeout:    c.conf.Timeout,
		group:      c.conf.Name,
		topic:      c.self.topic,
		partition:  c.partition,
		session:    c.self.session,
		log:        c.conf.Log,
		slots:      shared.slots,
		probation:  shared.probation,
		gate:       shared.gate,
		repeats:    shared.repeats,
		life:       c.life,
		rules:      rules,
		tracker:    c.tracker,
		dispatcher: c.dispatcher,
		cursor:     c.cursor,
	}
	letters := &letterWriter{
		topic:      c.self.topic,
		keys:       c.self.keys,
		policy:     shared.policy,
		log:        c.conf.Log,
		subject:    shared.repeats.Consumer,
		space:      shared.space,
		failureRun: &shared.failureRun,
		unwritten:  &shared.unwritten,
		life:       c.life,
		tracker:    c.tracker,
		cursor:     c.cursor,
		message:    invoker.message,
	}
	return &retrier{
		policy:     shared.policy,
		log:        c.conf.Log,
		life:       c.life,
		rules:      rules,
		slots:      shared.slots,
		tracker:    c.tracker,
		dispatcher: c.dispatcher,
		invoker:    invoker,
		letters:    letters,
	}
}
