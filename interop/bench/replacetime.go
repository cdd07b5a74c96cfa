package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A case has timedCallsMax calls. If that takes longer than -duration, it has fewer, but at least timedCallsMin.
const (
	timedCallsMax = 300
	timedCallsMin = 5
)

// replaceTimer times sequential replaces in a queue of reminders that has no workers.
type replaceTimer struct {
	*scaleRun
	queue   *keyedQueue
	ledger  ledger
	ids     []queue.ID // of each key's first job
	unused  []int      // the keys that still have their first job, shuffled
	lastKey int        // that was taken from unused
}

// measureReplaceTime times the cases that differ in how a replace finds the old job.
func measureReplaceTime(jobs int, opts ...queue.Option) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		queues, err := s.openKeyed(ctx, 1, opts...)
		if err != nil {
			return err
		}
		keys := max(s.number(jobs), 2*timedCallsMax) // two cases use each key once
		r := &replaceTimer{scaleRun: s, queue: queues[0], ledger: make(ledger, keys), unused: rand.Perm(keys)}
		r.ids, err = r.ledger.fillReminders(ctx, r.queue)
		if err != nil {
			return err
		}
		if err := r.timeCase(ctx, "old", r.oldKey); err != nil {
			return err
		}
		if err := r.timeCase(ctx, "recent", r.recentKey); err != nil {
			return err
		}
		if err := r.timeCase(ctx, "moved", r.movedKey); err != nil {
			return err
		}
		return r.ledger.checkStored(r.queue.Items(ctx, queue.Filter{}))
	}
}

// oldKey returns a key whose job was enqueued without Replace.
func (r *replaceTimer) oldKey(context.Context) (int, error) {
	r.lastKey = r.unused[0]
	r.unused = r.unused[1:]
	return r.lastKey, nil
}

// recentKey returns the key of the previous replace.
func (r *replaceTimer) recentKey(context.Context) (int, error) { return r.lastKey, nil }

// movedKey reschedules the job of an old key, and returns that key.
func (r *replaceTimer) movedKey(ctx context.Context) (int, error) {
	key, err := r.oldKey(ctx)
	if err != nil {
		return 0, err
	}
	return key, r.queue.Reschedule(ctx, r.ids[key], reminderTime())
}

// timeCase notes the time of replaces of the keys that next returns. The time of next is not part of it.
func (r *replaceTimer) timeCase(ctx context.Context, name string, next func(context.Context) (int, error)) error {
	var took histogram
	deadline := time.Now().Add(r.duration)
	for took.count < timedCallsMax {
		if took.count >= timedCallsMin && time.Now().After(deadline) {
			break
		}
		key, err := next(ctx)
		if err != nil {
			return err
		}
		began := time.Now()
		if err := r.ledger.replace(ctx, r.queue, key, asReminder); err != nil {
			return err
		}
		took.add(time.Since(began))
	}
	r.noteMilliseconds(name+", p50", took.quantile(0.5))
	r.noteMilliseconds(name+", p99", took.quantile(0.99))
	r.note(name+", timed", "calls", float64(took.count))
	return nil
}
