// Batchload is one role in a batch of empty jobs. The benchmark builds it against this tree and the last release.
//
//	batchload ENDPOINTS producer|worker|sweeper JOBS
//
// It reports events as lines on file descriptor 3, and runs until it is killed. Each role reports "ready". The producer then
// waits for a line on its standard input, and reports "filled" when Start has returned. The worker reports "worked" in the
// last job, and the sweeper "followed" in the follow-up.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const concurrency = 64

var events = os.NewFile(3, "events")

func report(event string) {
	if _, err := fmt.Fprintln(events, event); err != nil {
		log.Fatal(err)
	}
}

func main() {
	jobs, err := strconv.Atoi(os.Args[3])
	if err == nil {
		err = run(context.Background(), strings.Split(os.Args[1], ","), os.Args[2], jobs)
	}
	log.Fatal(err)
}

func run(ctx context.Context, endpoints []string, role string, jobs int) error {
	c, err := client.New(client.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	defer c.Close()
	q, err := queue.Open[int](ctx, c, "jobs")
	if err != nil {
		return err
	}
	set, err := batch.Open[int](ctx, c, "bench")
	if err != nil {
		return err
	}
	switch role {
	case "producer":
		return produce(ctx, set, q, jobs)
	case "worker":
		return work(ctx, q, jobs)
	case "sweeper":
		return sweep(ctx, set, jobs)
	}
	return fmt.Errorf("unknown role %q", role)
}

func produce(ctx context.Context, set *batch.Set[int], q *queue.Queue[int], jobs int) error {
	items := make([]batch.Item[int], jobs)
	for i := range items {
		items[i].Key = strconv.Itoa(i)
	}
	report("ready")
	if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
		return err
	}
	err := set.Start(ctx, "batch", 0, func(b *batch.Batch) error { return batch.AddAll(ctx, b, q, items...) })
	if err != nil {
		return err
	}
	report("filled")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func work(ctx context.Context, q *queue.Queue[int], jobs int) error {
	var calls atomic.Int64
	handle := func(context.Context, *queue.Job[int]) error {
		if calls.Add(1) == int64(jobs) {
			report("worked")
		}
		return nil
	}
	report("ready")
	return q.Run(ctx, handle, queue.WithConcurrency(concurrency))
}

func sweep(ctx context.Context, set *batch.Set[int], jobs int) error {
	followUp := func(_ context.Context, j *queue.Job[batch.Ended[int]]) error {
		if j.Value.Succeeded != jobs {
			log.Fatalf("the batch counts %d of %d jobs", j.Value.Succeeded, jobs)
		}
		report("followed")
		return nil
	}
	report("ready")
	return set.Run(ctx, batch.FollowUp[int]{OnSuccess: followUp, OnFailure: followUp})
}
