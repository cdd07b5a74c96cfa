package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// This file fills the stores of sizeTable. Numbered things are named by sizeName.

const (
	sizeMin     = 10 // the rows name things up to that number
	sizeCallers = 32
)

var (
	discardedLog = slog.New(slog.DiscardHandler)
	errPlanned   = errors.New("planned failure")
)

func sizeName(i int) string { return fmt.Sprintf("n%06d", i) }

// each calls f with each of the run's names, concurrently.
func (s *sizeRun) each(ctx context.Context, f func(name string) error) error {
	return inParallel(ctx, sizeCallers, s.n, func(_ context.Context, _, i int) error { return f(sizeName(i)) })
}

// await polls until isDone reports true or fails.
func (s *sizeRun) await(ctx context.Context, isDone func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, sizeRowTimeout)
	defer cancel()
	for {
		if done, err := isDone(); done || err != nil {
			return err
		}
		if err := wait(ctx, sizeQuietTime); err != nil {
			return err
		}
	}
}

// runUntil calls run, and ends it once isDone reports true.
func (s *sizeRun) runUntil(ctx context.Context, run func(context.Context) error, isDone func() (bool, error)) error {
	untilEnded := func(ctx context.Context) error {
		if err := run(ctx); ctx.Err() == nil {
			return err
		}
		return nil
	}
	return beside(ctx, untilEnded, func(ctx context.Context) error { return s.await(ctx, isDone) })
}

// awaitKeys waits until a prefix has a key for each of the run's names.
func (s *sizeRun) awaitKeys(ctx context.Context, prefix string) error {
	return s.await(ctx, func() (bool, error) {
		res, err := s.client.Get(ctx, prefix, client.Prefix(), client.CountOnly())
		return err == nil && res.Count >= int64(s.n), err
	})
}

// enqueue adds a job for each of the run's names.
func (s *sizeRun) enqueue(ctx context.Context, q *queue.Queue[string], value string, opts func(name string) []queue.EnqueueOption) (ids []queue.ID, _ error) {
	const jobsPerCall = 25 // also with unique keys
	items := make([]queue.Item[string], s.n)
	for i := range items {
		items[i] = queue.Item[string]{Value: value, Opts: opts(sizeName(i))}
	}
	calls := slices.Collect(slices.Chunk(items, jobsPerCall))
	added := make([][]queue.ID, len(calls))
	err := inParallel(ctx, sizeCallers, len(calls), func(ctx context.Context, _, i int) (err error) {
		added[i], err = q.EnqueueBatch(ctx, calls[i]...)
		return err
	})
	return slices.Concat(added...), err
}

func plainJob(string) []queue.EnqueueOption { return nil }

// drain runs the queue's ready jobs. Those with the value "fail" become dead letters.
func (s *sizeRun) drain(ctx context.Context, q *queue.Queue[string]) error {
	handle := func(_ context.Context, j *queue.Job[string]) error {
		if j.Value == "fail" {
			return queue.Discard(errPlanned)
		}
		return nil
	}
	run := func(ctx context.Context) error { return q.Run(ctx, handle, queue.WithConcurrency(256)) }
	return s.runUntil(ctx, run, func() (bool, error) {
		stats, _, err := q.EstimateCounts(ctx)
		return stats.Ready+stats.Running == 0, err
	})
}

// fillEnded fills the queue "q" with finished jobs and dead letters.
func (s *sizeRun) fillEnded(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	if err := q.KeepFinished(ctx, time.Hour, 2*s.n); err != nil {
		return err
	}
	done, doneErr := s.enqueue(ctx, q, "succeed", plainJob)
	dead, deadErr := s.enqueue(ctx, q, "fail", plainJob)
	if err := errors.Join(doneErr, deadErr); err != nil {
		return err
	}
	s.values["done"] = string(done[0])
	s.values["dead"] = string(dead[0])
	return s.drain(ctx, q)
}

// fillWaiting fills the queue "q" with ready jobs, and with delayed jobs that have unique keys.
func (s *sizeRun) fillWaiting(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	ready, readyErr := s.enqueue(ctx, q, "ready", plainJob)
	delayed, delayedErr := s.enqueue(ctx, q, "delayed", func(name string) []queue.EnqueueOption {
		return []queue.EnqueueOption{queue.Delay(time.Hour), queue.Unique(name)}
	})
	if err := errors.Join(readyErr, delayedErr); err != nil {
		return err
	}
	s.values["ready"] = string(ready[s.n-1])
	s.values["delayed"] = string(delayed[s.n-1])
	s.values["short"] = delayed[s.n-2].Short()
	return q.Reschedule(ctx, delayed[0], time.Now().Add(2*time.Hour))
}

// fillRunning leaves a worker with running jobs in the queue "q".
func (s *sizeRun) fillRunning(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	ids, err := s.enqueue(ctx, q, "running", plainJob)
	if err != nil {
		return err
	}
	s.values["running"] = string(ids[0])
	block := func(ctx context.Context, _ *queue.Job[string]) error {
		<-ctx.Done()
		return ctx.Err()
	}
	go func() { _ = q.Run(ctx, block, queue.WithConcurrency(s.n), queue.WithDrainTimeout(time.Millisecond)) }() // a failure times out below
	return s.await(ctx, func() (bool, error) {
		stats, err := q.Stats(ctx)
		return int(stats.Running) == s.n, err
	})
}

// fillTenants fills the queue "q" with tenants that have a job and limits of their own.
func (s *sizeRun) fillTenants(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	ids, err := s.enqueue(ctx, q, "ready", func(name string) []queue.EnqueueOption { return []queue.EnqueueOption{queue.Tenant(name)} })
	if err != nil {
		return err
	}
	s.values["ready"] = string(ids[s.n-1])
	for i := range s.n / 10 {
		if err := q.LimitTenant(ctx, sizeName(i), queue.TenantLimits{Running: 2}); err != nil {
			return err
		}
	}
	return nil
}

func (s *sizeRun) fillJobGroups(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	_, err = s.enqueue(ctx, q, "ready", func(name string) []queue.EnqueueOption { return []queue.EnqueueOption{queue.Group(name)} })
	return err
}

func addQueue(ctx context.Context, c *client.Client, name string) error {
	q, err := queue.Open[string](ctx, c, name)
	if err == nil {
		_, err = q.Enqueue(ctx, "ready")
	}
	return err
}

func (s *sizeRun) fillQueues(ctx context.Context) error {
	return s.each(ctx, func(name string) error { return addQueue(ctx, s.client, name) })
}

func (s *sizeRun) fillNamespaces(ctx context.Context) error {
	return s.each(ctx, func(name string) error {
		return errors.Join(addQueue(ctx, s.client.Namespace(name+"/"), "q"), s.client.SetQuota(ctx, name+"/", 1<<20))
	})
}

func (s *sizeRun) fillCron(ctx context.Context) error {
	q, err := queue.Open[string](ctx, s.client, "q")
	if err != nil {
		return err
	}
	entries := make([]queue.Cron[string], s.n)
	for i := range entries {
		entries[i] = queue.Cron[string]{Name: sizeName(i), Schedule: "0 0 1 1 *", Job: time.Time.String}
	}
	return s.runUntil(ctx, func(ctx context.Context) error { return q.Cron(ctx, entries...) }, func() (bool, error) {
		stored, err := q.CronEntries(ctx)
		return len(stored) == s.n, err
	})
}

// fillBatches fills the set "s" with batches that are open, and as many that have ended.
func (s *sizeRun) fillBatches(ctx context.Context) error {
	set, setErr := batch.Open[int](ctx, s.client, "s")
	q, queueErr := queue.Open[string](ctx, s.client, "q")
	if err := errors.Join(setErr, queueErr); err != nil {
		return err
	}
	return s.each(ctx, func(name string) error {
		openErr := set.Start(ctx, name, 0, func(b *batch.Batch) error { return batch.Add(ctx, b, q, "job", "ready") })
		if err := errors.Join(openErr, set.Start(ctx, "ended-"+name, 0, func(*batch.Batch) error { return nil })); err != nil {
			return err
		}
		_, err := set.Wait(ctx, "ended-"+name)
		return err
	})
}

func (s *sizeRun) fillSets(ctx context.Context) error {
	return s.each(ctx, func(name string) error {
		_, err := batch.Open[int](ctx, s.client, name)
		return err
	})
}

// fillBatchJobs fills the set "s" with the batches "failed", whose jobs are dead, and "open", whose jobs wait.
func (s *sizeRun) fillBatchJobs(ctx context.Context) error {
	set, setErr := batch.Open[int](ctx, s.client, "s", batch.AllowRetry())
	q, queueErr := queue.Open[string](ctx, s.client, "q")
	if err := errors.Join(setErr, queueErr); err != nil {
		return err
	}
	items := make([]batch.Item[string], s.n)
	for i := range items {
		items[i] = batch.Item[string]{Key: sizeName(i), Value: "fail"}
	}
	addAll := func(b *batch.Batch) error { return batch.AddAll(ctx, b, q, items...) }
	if err := set.Start(ctx, "failed", 0, addAll); err != nil {
		return err
	}
	if err := s.drain(ctx, q); err != nil {
		return err
	}
	if status, err := set.Wait(ctx, "failed"); status.Failed != s.n {
		return errors.Join(err, fmt.Errorf("the batch has %d failed jobs", status.Failed))
	}
	return set.Start(ctx, "open", 0, addAll)
}

func (s *sizeRun) openTopic(ctx context.Context, name string) (*pubsub.Topic[string], error) {
	return pubsub.Open[string](ctx, s.client, name, pubsub.MaxAge(time.Hour))
}

// fillTopics fills in topics below "t/", with one message each.
func (s *sizeRun) fillTopics(ctx context.Context) error {
	return s.each(ctx, func(name string) error {
		t, err := s.openTopic(ctx, "t/"+name)
		if err == nil {
			_, err = t.Publish(ctx, name)
		}
		return err
	})
}

// fillBusyTopic is fillTopics, and then gives one key of one topic 100 messages. The last one is "last".
func (s *sizeRun) fillBusyTopic(ctx context.Context) error {
	if err := s.fillTopics(ctx); err != nil {
		return err
	}
	t, err := s.openTopic(ctx, "t/busy")
	if err != nil {
		return err
	}
	for _, value := range append(slices.Repeat([]string{"earlier"}, 99), "last") {
		if _, err := t.Publish(ctx, value, pubsub.Key("k")); err != nil {
			return err
		}
	}
	return nil
}

// fillGroups fills in the topic "t", with consumer groups that have not read its message.
func (s *sizeRun) fillGroups(ctx context.Context) error {
	t, err := s.openTopic(ctx, "t")
	if err != nil {
		return err
	}
	if _, err := t.Publish(ctx, "first"); err != nil {
		return err
	}
	return s.each(ctx, func(name string) error { return t.Group(name).Seek(ctx, pubsub.Earliest()) })
}

// fillMessages fills in the topic "t", whose last message is "last". The group "behind" has read none.
func (s *sizeRun) fillMessages(ctx context.Context) error {
	t, err := s.openTopic(ctx, "t")
	if err != nil {
		return err
	}
	err = s.each(ctx, func(name string) error {
		_, err := t.Publish(ctx, name)
		return err
	})
	if err != nil {
		return err
	}
	last, err := t.Publish(ctx, "last")
	s.values["offset"] = last.String()
	return errors.Join(err, t.Group("behind").Seek(ctx, pubsub.Earliest()))
}

// fillLetters is fillMessages, and makes each message a dead letter of the group "g".
func (s *sizeRun) fillLetters(ctx context.Context) error {
	if err := s.fillMessages(ctx); err != nil {
		return err
	}
	t, err := s.openTopic(ctx, "t")
	if err != nil {
		return err
	}
	g := t.Group("g")
	discard := func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(errPlanned) }
	run := func(ctx context.Context) error { return g.Run(ctx, discard, pubsub.WithConcurrency(sizeCallers)) }
	return s.runUntil(ctx, run, func() (bool, error) {
		n, err := g.DeadCount(ctx)
		return n > int64(s.n), err
	})
}

// fillHolders fills in held locks, elections with a leader, and latches.
func (s *sizeRun) fillHolders(ctx context.Context) error {
	return s.each(ctx, func(name string) error {
		_, lockErr := lock.New(s.client, "l/"+name).Acquire(ctx)
		_, electionErr := election.New[string](s.client, "e/"+name).Campaign(ctx, name)
		_, barrierErr := barrier.NewDouble(s.client, "b/"+name, 1).Enter(ctx)
		return errors.Join(lockErr, electionErr, barrierErr)
	})
}

// fillWaiters leaves callers at the lock "l", the read-write lock "rw", the semaphore "s", the election "e" and the barrier "b".
// A caller that fails is missing among the keys.
func (s *sizeRun) fillWaiters(ctx context.Context) error {
	for i := range s.n {
		session, err := s.client.NewSession(ctx, client.SessionTTL(time.Hour)) // it is not renewed during the rows
		if err != nil {
			return err
		}
		go func() { _, _ = lock.New(s.client, "l", lock.WithSession(session)).Acquire(ctx) }()
		go func() { _, _ = lock.NewRW(s.client, "rw").RLock(ctx) }()
		go func() { _, _ = lock.NewSemaphore(s.client, "s", int64(s.n)+1).Acquire(ctx, 1) }()
		go func() { _, _ = election.New[int](s.client, "e", election.WithSession(session)).Campaign(ctx, i) }()
		go func() { _, _ = barrier.NewDouble(s.client, "b", s.n+1).Enter(ctx) }()
	}
	s.values["more"] = fmt.Sprint(s.n + 1)
	return errors.Join(s.awaitKeys(ctx, "l/"), s.awaitKeys(ctx, "rw/"), s.awaitKeys(ctx, "s/"), s.awaitKeys(ctx, "e/"), s.awaitKeys(ctx, "b/"))
}

// fillServices fills in services of one instance, and as many instances of the service "big".
func (s *sizeRun) fillServices(ctx context.Context) error {
	return s.each(ctx, func(name string) error {
		_, oneErr := discovery.Register(ctx, s.client, discovery.Instance[int]{Service: name, ID: name, Addr: "127.0.0.1:1"})
		_, bigErr := discovery.Register(ctx, s.client, discovery.Instance[int]{Service: "big", ID: name, Addr: "127.0.0.1:1"})
		return errors.Join(oneErr, bigErr)
	})
}

// fillKeys fills in keys below "flat/", which have one lease, and directories of one key below "deep/".
func (s *sizeRun) fillKeys(ctx context.Context) error {
	lease, err := s.client.Grant(ctx, time.Hour)
	if err != nil {
		return err
	}
	s.values["lease"] = fmt.Sprintf("%x", int64(lease.ID))
	value := []byte(strings.Repeat("v", valueBytes))
	return s.each(ctx, func(name string) error {
		_, err := s.client.Txn().Then(client.OpPut("flat/"+name, value, client.WithLease(lease.ID)), client.OpPut("deep/"+name+"/key", value)).Commit(ctx)
		return err
	})
}

func (s *sizeRun) fillLeases(ctx context.Context) error {
	return s.each(ctx, func(string) error {
		_, err := s.client.Grant(ctx, time.Hour)
		return err
	})
}

// fillUsers fills in users with one role each. The user "big" has all those roles.
func (s *sizeRun) fillUsers(ctx context.Context) error {
	if err := s.client.AddUserWithoutPassword(ctx, "big"); err != nil {
		return err
	}
	return s.each(ctx, func(name string) error {
		return errors.Join(s.client.AddUserWithoutPassword(ctx, name), s.client.AddRole(ctx, name),
			s.client.GrantRole(ctx, name, name), s.client.GrantRole(ctx, "big", name))
	})
}

func (s *sizeRun) fillRates(ctx context.Context) error {
	limiter := rate.New(s.client, "r", rate.Every(time.Hour), 1)
	return s.each(ctx, func(name string) error { return limiter.Allow(ctx, name) })
}

// fillNothing is for the rows whose input is large.
func (*sizeRun) fillNothing(context.Context) error { return nil }
