package queue_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func ExampleQueue_Enqueue() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "mail"))

	id := must(q.Enqueue(ctx, "reminder", queue.Delay(time.Hour), queue.TTL(24*time.Hour)))
	job := must(q.Get(ctx, id))
	fmt.Println(job.State, string(job.Payload))
	// Output: delayed "reminder"
}

// A unique key also makes it safe to repeat an Enqueue whose outcome is uncertain.
func ExampleUnique() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "invoices"))

	first := must(q.Enqueue(ctx, "invoice 7", queue.Unique("invoice-7")))
	_, err := q.Enqueue(ctx, "invoice 7", queue.Unique("invoice-7"))
	if duplicate, ok := errors.AsType[*queue.DuplicateError](err); ok {
		fmt.Println("held by the first job:", duplicate.Jobs[0] == first)
	}
	// Output: held by the first job: true
}

// The jobs of a batch are added together, and those of a group run in order.
func ExampleQueue_EnqueueBatch() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "accounts"))

	account := []queue.EnqueueOption{queue.Group("account-7"), queue.KeepResult(time.Minute)}
	ids := must(q.EnqueueBatch(ctx, queue.Item[string]{Value: "open", Opts: account}, queue.Item[string]{Value: "deposit", Opts: account}))
	defer work(ctx, q, func(_ context.Context, j *queue.Job[string]) error {
		fmt.Println(j.Value)
		return nil
	})()
	must(q.Wait(ctx, ids[1]))
	// Output:
	// open
	// deposit
}

// The order and its job are stored together, or not at all.
func ExampleQueue_EnqueueTx() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "shipping"))

	err := c.Update(ctx, func(tx *client.Tx) error {
		tx.Put("order/7", []byte("paid"))
		_, err := q.EnqueueTx(tx, "order/7")
		return err
	})
	fmt.Println(err, must(q.Stats(ctx)).Ready)
	// Output: <nil> 1
}

func ExampleProducer() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[int](ctx, c, "thumbnails"))

	p := must(q.Producer())
	for image := range 1000 {
		must(p.Send(ctx, image))
	}
	fmt.Println(p.Close(ctx)) // an error if any job has failed
	fmt.Println(must(q.Stats(ctx)).Ready)
	// Output:
	// <nil>
	// 1000
}

// Request and reply: the caller enqueues a job that keeps its result, and waits for that.
func ExampleQueue_Wait() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "upper"))
	defer work(ctx, q, func(_ context.Context, j *queue.Job[string]) error {
		return j.SetResult(strings.ToUpper(j.Value))
	})()

	// With a TTL, a request that no worker has started in time is dropped.
	id := must(q.Enqueue(ctx, "hello", queue.KeepResult(time.Minute), queue.TTL(time.Minute)))
	res := must(q.Wait(ctx, id))
	var reply string
	must(0, json.Unmarshal(res.Value, &reply))
	fmt.Println(reply)
	// Output: HELLO
}

func ExampleQueue_Cron() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[time.Time](ctx, c, "reports"))

	running, cancel := context.WithCancel(ctx)
	defer work(ctx, q, func(_ context.Context, j *queue.Job[time.Time]) error {
		fmt.Println("tick of", j.Header["cron"])
		cancel()
		return nil
	})()
	entry := queue.Cron[time.Time]{
		Name: "report", Schedule: "@every 1s", SkipIfUnfinished: true,
		Job: func(tick time.Time) time.Time { return tick },
	}
	if err := q.Cron(running, entry); err != nil {
		fmt.Println(err)
	}
	// Output: tick of report
}

// An operator pauses the queue, looks through its jobs, cancels one and postpones another.
func ExampleQueue_Items() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "mail"))
	for _, mail := range []string{"spam", "digest", "receipt"} {
		must(q.Enqueue(ctx, mail))
	}

	must(0, q.Pause(ctx))
	for job, err := range q.Items(ctx, queue.Filter{State: queue.Ready}) {
		switch string(must(job, err).Payload) {
		case `"spam"`:
			must(0, q.Cancel(ctx, job.ID))
		case `"digest"`:
			must(0, q.Reschedule(ctx, job.ID, time.Now().Add(time.Hour)))
		}
	}
	must(0, q.Resume(ctx))
	st := must(q.Stats(ctx))
	fmt.Println(st.Ready, "ready,", st.Delayed, "delayed")
	// Output: 1 ready, 1 delayed
}

func ExampleDeadLetters_Redrive() {
	ctx, c, stop := cluster()
	defer stop()
	q := must(queue.Open[string](ctx, c, "mail", queue.WithMaxAttempts(1)))
	id := must(q.Enqueue(ctx, "welcome"))
	stopWorker := work(ctx, q, func(context.Context, *queue.Job[string]) error { return errors.New("the mail server is down") })
	_, _ = q.Wait(ctx, id) // until it is dead
	stopWorker()

	for letter, err := range q.Items(ctx, queue.Filter{State: queue.Dead}) {
		fmt.Println(must(letter, err).LastError)
	}
	fmt.Println(must(q.Dead().Redrive(ctx)), must(q.Get(ctx, id)).State)
	// Output:
	// the mail server is down
	// 1 ready
}

func ExampleDelete() {
	ctx, c, stop := cluster()
	defer stop()
	must(queue.Open[string](ctx, c, "mail"))
	must(queue.Open[string](ctx, c, "import"))

	must(0, queue.Delete(ctx, c, "import"))
	fmt.Println(must(queue.List(ctx, c)))
	// Output: [mail]
}
