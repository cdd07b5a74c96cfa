package batch_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
)

// Resize all photos, and then publish the album.
func Example() {
	ctx, c, stop := cluster()
	defer stop()
	resize := must(queue.Open[string](ctx, c, "resize"))
	albums := must(batch.Open[string](ctx, c, "albums"))
	defer work(ctx, resize, func(context.Context, *queue.Job[string]) error { return nil })()

	check(albums.Create(ctx, "holiday", "ada@example.org", func(b *batch.Batch) error {
		for _, photo := range []string{"beach.jpg", "hotel.jpg"} {
			if err := batch.Add(ctx, b, resize, photo, photo); err != nil {
				return err
			}
		}
		return nil
	}))

	ctx, done := context.WithCancel(ctx)
	defer done()
	notify := func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
		fmt.Printf("to %s: %s has %d photos\n", j.Value.Data, j.Value.ID, j.Value.Succeeded)
		done()
		return nil
	}
	check(albums.Run(ctx, batch.FollowUp[string]{OnSuccess: notify, OnFailure: notify}))
	// Output: to ada@example.org: holiday has 2 photos
}

// After the cause of a failure is repaired, only the dead job runs again, and OnSuccess follows.
func ExampleSet_Retry() {
	ctx, c, stop := cluster()
	defer stop()
	rows := must(queue.Open[string](ctx, c, "rows"))
	imports := must(batch.Open[struct{}](ctx, c, "imports", batch.AllowRetry()))
	var repaired atomic.Bool
	defer work(ctx, rows, func(_ context.Context, j *queue.Job[string]) error {
		if j.Value == "bob" && !repaired.Load() {
			return queue.Discard(errors.New("unknown country"))
		}
		return nil
	})()
	defer followUp(ctx, imports, func(_ context.Context, j *queue.Job[batch.Ended[struct{}]]) error {
		fmt.Printf("%d succeeded, %d failed\n", j.Value.Succeeded, j.Value.Failed)
		return nil
	})()

	check(imports.Create(ctx, "monday", struct{}{}, func(b *batch.Batch) error {
		return batch.AddAll(ctx, b, rows, batch.Item[string]{Key: "1", Value: "ada"}, batch.Item[string]{Key: "2", Value: "bob"})
	}))
	status, _ := imports.WaitFollowUp(ctx, "monday")
	fmt.Println("retryable:", status.Retryable)

	repaired.Store(true)
	must(imports.Retry(ctx, "monday"))
	must(imports.WaitFollowUp(ctx, "monday"))
	// Output:
	// 1 succeeded, 1 failed
	// retryable: true
	// 2 succeeded, 0 failed
}

// One ID serves each night, because the last night's batch is deleted first.
func ExampleSet_Delete() {
	ctx, c, stop := cluster()
	defer stop()
	rows := must(queue.Open[string](ctx, c, "rows"))
	imports := must(batch.Open[string](ctx, c, "imports"))
	defer work(ctx, rows, func(context.Context, *queue.Job[string]) error { return nil })()
	defer followUp(ctx, imports, func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
		fmt.Println("imported on", j.Value.Data)
		return nil
	})()

	for _, night := range []string{"monday", "tuesday"} {
		check(imports.Delete(ctx, "nightly"))
		check(imports.Create(ctx, "nightly", night, func(b *batch.Batch) error { return batch.Add(ctx, b, rows, "1", "ada") }))
		must(imports.WaitFollowUp(ctx, "nightly"))
	}
	// Output:
	// imported on monday
	// imported on tuesday
}

// A crawler's handler adds the pages that it finds. The keys prevent a second visit.
func ExampleSet_Of() {
	ctx, c, stop := cluster()
	defer stop()
	pages := must(queue.Open[string](ctx, c, "pages"))
	crawls := must(batch.Open[struct{}](ctx, c, "crawls"))
	site := map[string][]string{"/": {"/news", "/shop"}, "/news": {"/", "/shop"}, "/shop": {"/old"}}

	defer work(ctx, pages, func(ctx context.Context, j *queue.Job[string]) error {
		links, found := site[j.Value]
		if !found {
			return queue.Discard(errors.New("not found"))
		}
		for _, link := range links {
			if err := batch.Add(ctx, crawls.Of(j.RawJob), pages, link, link); err != nil {
				return err
			}
		}
		return nil
	})()
	check(crawls.Create(ctx, "monday", struct{}{}, func(b *batch.Batch) error { return batch.Add(ctx, b, pages, "/", "/") }))

	_, err := crawls.Wait(ctx, "monday")
	fmt.Println(err)
	for failure, err := range crawls.Failures(ctx, "monday") {
		check(err)
		fmt.Println(failure.Key, failure.Reason, failure.Error)
	}
	// Output:
	// batch has not succeeded: 1 of 4 jobs failed in "monday"
	// /old dead not found
}

// Each job writes its result, and the follow-up adds them up.
func ExampleSet_Outputs() {
	ctx, c, stop := cluster()
	defer stop()
	texts := must(queue.Open[string](ctx, c, "texts"))
	counts := must(batch.Open[struct{}](ctx, c, "counts"))
	defer work(ctx, texts, func(_ context.Context, j *queue.Job[string]) error {
		id := counts.Of(j.RawJob).ID()
		j.Tx().Put(counts.Outputs(id)+string(j.ID), []byte(strconv.Itoa(len(strings.Fields(j.Value)))))
		return nil
	})()
	defer followUp(ctx, counts, func(ctx context.Context, j *queue.Job[batch.Ended[struct{}]]) error {
		words := 0
		for _, output := range must(c.Get(ctx, counts.Outputs(j.Value.ID), client.Prefix())).KVs {
			words += must(strconv.Atoi(string(output.Value)))
		}
		fmt.Println(words, "words")
		return nil
	})()

	check(counts.Create(ctx, "book", struct{}{}, func(b *batch.Batch) error {
		return errors.Join(batch.Add(ctx, b, texts, "1", "call me Ishmael"), batch.Add(ctx, b, texts, "2", "the end"))
	}))
	must(counts.WaitFollowUp(ctx, "book"))
	// Output: 5 words
}

// work runs a worker until stop is called.
func work(ctx context.Context, q *queue.Queue[string], h queue.Handler[string]) (stop func()) {
	return background(ctx, func(ctx context.Context) error { return q.Run(ctx, h) })
}

// followUp gives each end of a batch to h, until stop is called.
func followUp[T any](ctx context.Context, set *batch.Set[T], h queue.Handler[batch.Ended[T]]) (stop func()) {
	return background(ctx, func(ctx context.Context) error { return set.Run(ctx, batch.FollowUp[T]{OnSuccess: h, OnFailure: h}) })
}

func background(ctx context.Context, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { check(run(ctx)) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// cluster starts a member. A real program calls client.New.
func cluster() (ctx context.Context, c *client.Client, stop func()) {
	ctx = context.Background()
	dir := must(os.MkdirTemp("", "example-batch-"))
	s := must(server.Start(ctx, server.Config{
		DataDir: dir, ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
	}))
	return ctx, s.Client(), func() {
		_ = s.Stop(ctx)
		_ = os.RemoveAll(dir)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
