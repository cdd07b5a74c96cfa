package group

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// newConsumer builds the consumer of one partition, which stops when ctx ends.
//
// token is zero if the consumer must claim the partition. Otherwise the member already has the partition's owner key,
// and token is that key's create revision. previous is the progress of the member's last consumer under that claim, or nil.
func newConsumer(ctx context.Context, shared *runState, self *membership, partition int, token client.Revision, previous *store.Cursor) *consumer {
	conf := &shared.conf
	c := &consumer{conf: conf, self: self, partition: partition, token: token, progress: previous}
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
		topic:   self.topic,
		crashes: redelivery.CrashPolicy{MaxCrashes: conf.MaxCrashes},
		hangs:   &shared.slots.hangs,
		peers:   self.peers,
	}
	c.dispatcher = newDispatcher(dispatcherConfig{
		partition: partition,
		adopted:   token != 0 && previous == nil,
		batchMax:  conf.BatchMax,
		batchWait: conf.BatchWait,
		log:       conf.Log,
		life:      c.life,
		tracker:   c.tracker,
		slots:     shared.slots,
		rules:     rules,
	})
	c.blockedKeys = &blockedLog{topic: self.topic, group: conf.Name, partition: partition, log: conf.Log, tracker: c.tracker, budget: &shared.blockedLog}
	c.retrier = c.newRetrier(shared, rules)
	return c
}

// newRetrier builds the retrier and the parts that carry out its attempts.
func (c *consumer) newRetrier(shared *runState, rules *rules) *retrier {
	loader := &loader{topic: c.self.topic, partition: c.partition, tracker: c.tracker, fail: c.life.fail}
	reporter := &reporter{
		topic:    c.self.topic,
		group:    c.conf.Name,
		log:      c.conf.Log,
		repeats:  shared.repeats,
		handling: c.life.handling,
		tracker:  c.tracker,
	}
	invoker := &invoker{
		handler:        c.conf.Handle,
		batchTimeout:   c.conf.Timeout,
		session:        c.self.session,
		reading:        c.life.reading,
		admission:      c.dispatcher,
		gate:           shared.gate,
		committer:      &committer{life: c.life, tracker: c.tracker, cursor: c.cursor, countRepeat: reporter.countRepeat},
		load:           loader.load,
		reportStart:    reporter.start,
		recordDuration: shared.slots.load.returned, // tracks the slowest recent call
		addHangs:       func(d *delivery, n int) { shared.slots.hangs.add(rules.id(d), n) },
	}
	marker := &marker{
		client:    c.self.topic.Client,
		gate:      shared.gate,
		probation: shared.probation,
		life:      c.life,
		marks:     c.tracker,
		cursor:    c.cursor,
		invoker:   invoker,
		plan:      rules.plan,
		freeSlot:  c.dispatcher.freeSlot,
	}
	return &retrier{
		policy:        shared.policy,
		crashes:       rules.crashes,
		life:          c.life,
		tracker:       c.tracker,
		queues:        c.dispatcher,
		reporter:      reporter,
		health:        &shared.slots.health,
		peers:         rules.peers,
		letters:       c.newLetterWriter(shared, loader),
		precheck:      c.newPrecheck(shared, rules).await,
		dropIfTrimmed: loader.dropIfTrimmed,
		callHandler:   marker.callAsPlanned,
		skipHandler:   invoker.skipHandler,
	}
}

func (c *consumer) newPrecheck(shared *runState, rules *rules) *precheck {
	return &precheck{
		rules:         rules,
		slots:         shared.slots,
		log:           c.conf.Log,
		started:       c.life.started,
		sleep:         c.dispatcher.sleep,
		clearRejoined: func(d *delivery) { c.tracker.clearRejoined(d, rules.peers) },
	}
}

func (c *consumer) newLetterWriter(shared *runState, loader *loader) *letterWriter {
	return &letterWriter{
		topic:      c.self.topic,
		keys:       c.self.keys,
		policy:     shared.policy,
		log:        c.conf.Log,
		subject:    shared.repeats.Consumer, // names the group in the log and the hooks
		space:      shared.space,
		failureRun: &shared.failureRun,
		unwritten:  &shared.unwritten,
		life:       c.life,
		tracker:    c.tracker,
		cursor:     c.cursor,
		message:    loader.message,
	}
}
