package main

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type job = queue.Job[string]

// workUntil runs a worker until the queue's statistics satisfy done.
func workUntil(q *queue.Queue[string], h queue.Handler[string], done func(queue.Stats) bool) {
	runUntil(func(ctx context.Context) error { return q.Run(ctx, h) }, func() bool { return done(must(q.Stats(ctx))) })
}

// writeMail leaves a job in every state but running.
func writeMail(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "mail", queue.WithPriorities(2), queue.WithShards(2)))
	note(c, "finished", must(q.Enqueue(ctx, "finished", queue.KeepResult(time.Hour))))
	note(c, "dead", must(q.Enqueue(ctx, "dead")))
	must(q.Enqueue(ctx, "failed"))
	must(q.Enqueue(ctx, "group 1", queue.Group("g")))
	workUntil(q, func(_ context.Context, j *job) error {
		switch j.Value {
		case "finished":
			return j.SetResult("sent")
		case "dead":
			return queue.Discard(errors.New("no such address"))
		case "failed":
			return queue.Retry(errors.New("mailbox busy"), delay)
		}
		return nil
	}, func(s queue.Stats) bool { return s.Ready+s.Running == 0 && s.Delayed == 1 && s.Dead == 1 })

	for _, value := range []string{"group 2", "group 3", "group 4"} {
		must(q.Enqueue(ctx, value, queue.Group("g")))
	}
	must(q.Enqueue(ctx, "urgent", queue.Priority(1), queue.Header("to", "ann")))
	must(q.Enqueue(ctx, "expired", queue.TTL(time.Second)))
	note(c, "unique", must(q.Enqueue(ctx, "unique", queue.Unique("until done"))))
	must(q.Enqueue(ctx, "windowed", queue.Unique("for an hour", queue.Window(time.Hour))))
	due := time.Now().Add(delay).Truncate(time.Second)
	must(q.Enqueue(ctx, "delayed", queue.At(due)))
	note(c, "due", due)
}

func openCrashingQueue(c *client.Client) *queue.Queue[string] {
	return must(queue.Open[string](ctx, c, "crashing", queue.WithShards(1)))
}

func fillCrashingQueue(c *client.Client) {
	q := openCrashingQueue(c)
	must(q.Enqueue(ctx, "running", queue.Group("g")))
	must(q.Enqueue(ctx, "behind", queue.Group("g")))
}

// holdJob returns while a worker runs the first job of the crashing queue. In the second stage, that worker has adopted
// the journal of the first.
func holdJob(c *client.Client) {
	q := openCrashingQueue(c)
	started := make(chan struct{})
	go func() {
		check(q.Run(ctx, func(context.Context, *job) error {
			close(started)
			select {}
		}))
	}()
	<-started
}

// writePackedJobs leaves a chunk of which two jobs are done and the third runs, and a chunk that is not claimed.
func writePackedJobs(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "packed", queue.WithShards(1)))
	sendChunk(q, "a1", "a2", "a3", "a4")
	started := make(chan struct{})
	go func() {
		check(q.Run(ctx, func(_ context.Context, j *job) error {
			if j.Value == "a3" {
				close(started)
				select {}
			}
			j.Tx().Put("done/"+j.Value, j.Payload)
			return nil
		}, queue.WithConcurrency(1)))
	}()
	<-started
	awaitValue(c, "done/", "a1")
	awaitValue(c, "done/", "a2")

	sendChunk(must(queue.Open[string](ctx, c, "unclaimed", queue.WithShards(1))), "b1", "b2", "b3")
}

func sendChunk(q *queue.Queue[string], values ...string) {
	producer := must(q.Producer(queue.WithPack(len(values)), queue.WithLinger(time.Second)))
	for _, value := range values {
		must(producer.Send(ctx, value))
	}
	check(producer.Close(ctx))
}

func writePausedQueue(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "paused", queue.WithShards(1)))
	must(q.Enqueue(ctx, "waiting"))
	check(q.Pause(ctx))
}

// writeCron leaves an entry that has fired once, and the job of that tick.
func writeCron(c *client.Client) {
	q := must(queue.Open[time.Time](ctx, c, "reports", queue.WithShards(1)))
	entry := queue.Cron[time.Time]{Name: "often", Schedule: "@every 3s", Job: time.Time.UTC}
	jobs := func() int {
		s := must(q.Stats(ctx))
		return s.Ready + s.Delayed
	}
	runUntil(func(ctx context.Context) error { return q.Cron(ctx, entry) }, func() bool { return jobs() > 0 })
	if jobs() != 1 {
		panic("the entry has fired again before it was stopped")
	}
	for info, err := range q.Items(ctx, queue.Filter{}) {
		check(err)
		must(c.Put(ctx, "notes/tick", info.Payload))
	}
}
