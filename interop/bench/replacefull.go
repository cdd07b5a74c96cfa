package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	fullQuota = 32 * mib
	// leadWindows is for how many times -duration the calls go on before the workers start. By default the fences and
	// cancel signals have then reached their steady state.
	leadWindows = 7
)

// quotaScope says which keys a quota limits.
type quotaScope int

const (
	queueQuota quotaScope = iota
	storeQuota
)

// callMix has the shares of the removals among the calls, in percent. The other calls are replaces.
type callMix struct {
	removeKnown  int // of a reminder's key
	removeAbsent int // of a key that was never used
}

var (
	mostlyReplaces = callMix{removeKnown: 10, removeAbsent: 10}
	onlyAbsentKeys = callMix{removeAbsent: 100}
)

// on returns the calls of the mix. Only a replace may be refused for lack of space.
func (m callMix) on(l ledger) keyedCall {
	return func(ctx context.Context, q *keyedQueue, key int) error {
		switch draw := rand.IntN(100); {
		case draw < m.removeKnown:
			return l.remove(ctx, q, key)
		case draw < m.removeKnown+m.removeAbsent:
			return removeAbsent(ctx, q)
		}
		err := l.replace(ctx, q, key, asReminder)
		if errors.Is(err, client.ErrNoSpace) {
			return errRefused
		}
		return err
	}
}

func removeAbsent(ctx context.Context, q *keyedQueue) error {
	key := fmt.Sprintf("absent-%x", rand.Uint64())
	removed, err := q.CancelUnique(ctx, key)
	if removed {
		return fmt.Errorf("key %s never had a job, but CancelUnique removed one", key)
	}
	return err
}

// measureDrain compares the time in which a full queue drains without and with calls. Each drain has a fresh cluster,
// because a store's quota also counts the history.
func measureDrain(scope quotaScope, mix callMix) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		if s.cluster.Kind == harness.Etcd {
			return nil // the package's documentation says why
		}
		alone, err := drainFresh(ctx, s, scope, func(ctx context.Context, f *fullQueue) error { return f.drain(ctx) })
		if err != nil {
			return fmt.Errorf("without calls: %w", err)
		}
		s.note("jobs in the full queue", "jobs", float64(alone.jobs))
		s.note("drain alone", "s", alone.took.Seconds())
		loaded, err := drainFresh(ctx, s, scope, func(ctx context.Context, f *fullQueue) error { return f.drainBeside(ctx, s, mix) })
		if err != nil {
			return fmt.Errorf("beside the calls: %w", err)
		}
		s.note("drain beside the calls", "s", loaded.took.Seconds())
		s.note("  beside / alone, for a job", "x", loaded.secondsPerJob()/alone.secondsPerJob())
		return nil
	}
}

// drainFresh fills a queue on a new cluster, lets drain empty it, and checks that exactly the reminders are left.
func drainFresh(ctx context.Context, s *scaleRun, scope quotaScope, drain func(context.Context, *fullQueue) error) (_ *fullQueue, err error) {
	quota := int64(s.number(fullQuota))
	config := s.config
	if scope == storeQuota {
		config.Flags = slices.Concat(config.Flags, []string{fmt.Sprintf("--quota-backend-bytes=%d", quota)})
	}
	cluster, err := harness.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	e := &env{cluster: cluster, duration: s.duration}
	defer func() { err = errors.Join(err, e.Close()) }()
	if scope == queueQuota {
		if err := e.open(true); err != nil {
			return nil, err
		}
		if err := e.client(0).SetQuota(ctx, layout.QueuePrefix(keyedQueueName), quota); err != nil {
			return nil, err
		}
	}
	f := &fullQueue{env: e, ledger: make(ledger, s.numberOfKeys())}
	if err := f.fill(ctx); err != nil {
		return nil, fmt.Errorf("fill: %w", err)
	}
	if err := drain(ctx, f); err != nil {
		return nil, err
	}
	return f, f.ledger.checkStored(f.producer.Items(ctx, queue.Filter{}))
}

// fullQueue has a reminder for each key, and as many ordinary jobs as its quota admits.
type fullQueue struct {
	*env
	ledger   ledger
	producer *keyedQueue
	workers  *keyedWorkers
	jobs     int           // ordinary ones
	took     time.Duration // by the drain
}

func (f *fullQueue) secondsPerJob() float64 { return f.took.Seconds() / float64(f.jobs) }

func (f *fullQueue) fill(ctx context.Context) error {
	queues, err := f.openKeyed(ctx, 1)
	if err != nil {
		return err
	}
	f.producer = queues[0]
	f.workers, err = f.openKeyedWorkers(ctx, len(f.ledger))
	if err != nil {
		return err
	}
	if _, err := f.ledger.fillReminders(ctx, f.producer); err != nil {
		return err
	}
	if err := f.fillWithCallsOf(ctx, plainPerCall); err != nil {
		return err
	}
	return f.fillWithCallsOf(ctx, 1)
}

// fillWithCallsOf enqueues n ordinary jobs at a time, until the quota refuses them.
func (f *fullQueue) fillWithCallsOf(ctx context.Context, n int) error {
	for {
		err := enqueueOrdinary(ctx, f.producer, f.jobs, n)
		if errors.Is(err, client.ErrNoSpace) && f.jobs > 0 {
			return nil
		}
		if err != nil {
			return err
		}
		f.jobs += n
	}
}

// drain runs the workers until the ordinary jobs are gone.
func (f *fullQueue) drain(ctx context.Context) error {
	began := time.Now()
	return beside(ctx, f.workers.run, func(ctx context.Context) error {
		err := f.workers.awaitDrained(ctx, f.jobs)
		f.took = time.Since(began)
		return err
	})
}

// drainBeside is drain beside calls that have begun earlier. It notes their figures in s, also if the drain fails.
func (f *fullQueue) drainBeside(ctx context.Context, s *scaleRun, mix callMix) error {
	callers, err := f.openPacedCallers(ctx, len(f.ledger), mix.on(f.ledger))
	if err != nil {
		return err
	}
	meter := newSpaceMeter(f.client(0))
	err = beside(ctx, meter.run, func(ctx context.Context) error {
		return beside(ctx, callers.run, func(ctx context.Context) error {
			if err := wait(ctx, leadWindows*f.duration); err != nil {
				return err
			}
			return f.drain(ctx)
		})
	})
	s.noteCalls("calls", callers)
	s.note("calls, refused", "%", 100*float64(callers.refused)/float64(max(1, callers.took.count)))
	s.noteSpace(meter)
	return err
}
