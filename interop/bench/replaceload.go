package main

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// These are multiples of -duration. By default the replaces last for 40 s, which is longer than their fences.
	baselineWindows = 2
	replaceWindows  = 8

	ordinaryBacklog = 4096 // jobs that are kept waiting, so that no worker is idle
	ordinaryFeeders = 4
	feederPoll      = 5 * time.Millisecond
)

// replaceLoad compares the rate of a queue's ordinary jobs without and with replaces in that queue.
type replaceLoad struct {
	*scaleRun
	ledger   ledger
	producer *keyedQueue
	workers  *keyedWorkers
	callers  *pacedCallers
	enqueued atomic.Int64 // ordinary jobs, including those in flight
}

func openReplaceLoad(ctx context.Context, s *scaleRun, options keyedOptions) (*replaceLoad, error) {
	queues, err := s.openKeyed(ctx, 1)
	if err != nil {
		return nil, err
	}
	r := &replaceLoad{scaleRun: s, ledger: make(ledger, s.numberOfKeys()), producer: queues[0]}
	r.workers, err = s.openKeyedWorkers(ctx, len(r.ledger))
	if err != nil {
		return nil, err
	}
	r.callers, err = s.openPacedCallers(ctx, len(r.ledger), func(ctx context.Context, q *keyedQueue, key int) error {
		return r.ledger.replace(ctx, q, key, options)
	})
	return r, err
}

// measureReminders moves reminders that never become due. Each key must end with its last job and no other.
func measureReminders(ctx context.Context, s *scaleRun) error {
	r, err := openReplaceLoad(ctx, s, asReminder)
	if err != nil {
		return err
	}
	if _, err := r.ledger.fillReminders(ctx, r.producer); err != nil {
		return err
	}
	return beside(ctx, r.workers.run, func(ctx context.Context) error {
		if err := beside(ctx, r.feed, r.compare); err != nil {
			return err
		}
		if err := r.workers.awaitDrained(ctx, int(r.enqueued.Load())); err != nil {
			return err
		}
		if err := r.replaceAlone(ctx); err != nil {
			return err
		}
		return r.ledger.checkStored(r.producer.Items(ctx, queue.Filter{}))
	})
}

// measureDebouncing replaces jobs that run unless their key has another one within debounceDelay. No key may have two
// delayed jobs, and the last job of each key must run last.
func measureDebouncing(ctx context.Context, s *scaleRun) error {
	r, err := openReplaceLoad(ctx, s, asDebounced)
	if err != nil {
		return err
	}
	err = beside(ctx, r.workers.run, func(ctx context.Context) error {
		if err := beside(ctx, r.feed, r.compare); err != nil {
			return err
		}
		if err := r.workers.awaitDrained(ctx, int(r.enqueued.Load())); err != nil {
			return err
		}
		if err := r.replaceAlone(ctx); err != nil {
			return err
		}
		if _, err := r.ledger.storedVersions(r.producer.Items(ctx, queue.Filter{State: queue.Delayed})); err != nil {
			return err
		}
		if err := wait(ctx, debounceDelay); err != nil {
			return err
		}
		return r.workers.awaitDrained(ctx, int(r.enqueued.Load()))
	})
	if err != nil {
		return err
	}
	_, runs := r.workers.counts()
	s.note("debounced jobs that ran", "%", 100*float64(runs)/float64(r.ledger.sum()))
	return r.ledger.compare("ran last", r.workers.lastRun)
}

// feed keeps up the backlog of ordinary jobs until ctx ends. Calls in flight then finish.
func (r *replaceLoad) feed(ctx context.Context) error {
	feeders, ctx := errgroup.WithContext(ctx)
	for range ordinaryFeeders {
		feeders.Go(func() error {
			for r.awaitRoom(ctx) {
				first := int(r.enqueued.Add(plainPerCall)) - plainPerCall
				if err := enqueueOrdinary(context.WithoutCancel(ctx), r.producer, first, plainPerCall); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return feeders.Wait()
}

// awaitRoom waits until the backlog is below ordinaryBacklog. It returns false if ctx has ended.
func (r *replaceLoad) awaitRoom(ctx context.Context) bool {
	for {
		done, _ := r.workers.counts()
		if int(r.enqueued.Load())-done < ordinaryBacklog {
			return ctx.Err() == nil
		}
		if wait(ctx, feederPoll) != nil {
			return false
		}
	}
}

func (r *replaceLoad) compare(ctx context.Context) error {
	if err := wait(ctx, warmUp); err != nil {
		return err
	}
	alone, err := r.ordinaryRate(ctx, baselineWindows*r.duration)
	if err != nil {
		return err
	}
	var loaded float64
	meter := newSpaceMeter(r.client(0))
	err = beside(ctx, meter.run, func(ctx context.Context) error {
		return beside(ctx, r.callers.run, func(ctx context.Context) (err error) {
			loaded, err = r.ordinaryRate(ctx, replaceWindows*r.duration)
			return err
		})
	})
	if err != nil {
		return err
	}
	r.note("ordinary jobs alone", "/s", alone)
	r.note("  beside the replaces", "/s", loaded)
	r.note("  beside / alone", "x", loaded/alone)
	r.noteCalls("replaces", r.callers)
	r.noteSpace(meter)
	return nil
}

// replaceAlone measures the replaces without ordinary jobs. On a busy machine, their CPU time is the steadiest figure.
func (r *replaceLoad) replaceAlone(ctx context.Context) error {
	before, _, err := r.cluster.Usage()
	if err != nil {
		return err
	}
	ownBefore := ownCPU()
	callers := r.callers.fresh()
	err = beside(ctx, callers.run, r.waitOrProfile)
	if err != nil {
		return err
	}
	after, _, err := r.cluster.Usage()
	if err != nil {
		return err
	}
	calls := float64(max(1, callers.took.count))
	r.noteCalls("replaces alone", callers)
	r.note("  CPU of all servers for one", "us", (after.CPU-before.CPU).Seconds()*1e6/calls)
	r.note("  CPU of the clients for one", "us", (ownCPU()-ownBefore).Seconds()*1e6/calls)
	return nil
}

// waitOrProfile waits for -duration. With -profile, it takes CPU profiles of that time.
func (r *replaceLoad) waitOrProfile(ctx context.Context) error {
	if r.profiles == "" || r.cluster.Kind != harness.Latchkey {
		return wait(ctx, r.duration)
	}
	return profileAll(ctx, r.cluster, filepath.Join(r.profiles, r.result.Scenario), r.result.Pair, r.duration)
}

// ordinaryRate waits for d, and returns how many ordinary jobs a second ran meanwhile.
func (r *replaceLoad) ordinaryRate(ctx context.Context, d time.Duration) (float64, error) {
	before, _ := r.workers.counts()
	began := time.Now()
	if err := wait(ctx, d); err != nil {
		return 0, err
	}
	after, _ := r.workers.counts()
	if after == before {
		return 0, fmt.Errorf("no ordinary job ran in %v", d)
	}
	return float64(after-before) / time.Since(began).Seconds(), nil
}
