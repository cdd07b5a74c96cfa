package lock_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server"
)

// Two hosts start the nightly job, and one runs it.
func ExampleLock_OncePer() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	for _, host := range []string{"a", "b"} {
		nightly := lock.New(c, "jobs/nightly", lock.WithOwner(host)).OncePer(24 * time.Hour)
		err := nightly.Do(ctx, func(context.Context, *lock.Held) error {
			fmt.Println(host, "runs")
			return nil
		})
		var skipped *lock.SkippedError
		if errors.As(err, &skipped) {
			fmt.Println(host, "skips the run of", skipped.Owner)
		} else if err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// a runs
	// b skips the run of a
}

// Two programs write one report. The lock's holder writes, and the file store
// rejects a holder whose token is stale.
func Example() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	var gate fence.Gate // stands for the file store
	write := func(h *lock.Held, text string) {
		err := gate.Do("report.txt", h.Token(), func() error { return nil })
		fmt.Printf("%s: refused %v\n", text, errors.Is(err, fence.ErrStale))
	}

	report := lock.New(c, "jobs/report")
	var slow *lock.Held
	err := report.Do(ctx, func(_ context.Context, h *lock.Held) error {
		slow = h
		write(h, "first")
		_, err := report.TryAcquire(ctx)
		fmt.Println("busy:", errors.Is(err, lock.ErrHeld))
		return nil
	})
	fmt.Println("released:", err)

	fast, err := report.Acquire(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	write(fast, "second")
	write(slow, "first again")
	fmt.Println("released:", fast.Release(ctx))
	// Output:
	// first: refused false
	// busy: true
	// released: <nil>
	// second: refused false
	// first again: refused true
	// released: <nil>
}

// Run code under a lock.
func ExampleLock_Do() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	err := lock.New(c, "jobs/nightly").Do(ctx, func(ctx context.Context, h *lock.Held) error {
		// ctx ends if the lock is lost, and this transaction then fails.
		_, err := h.Txn().Then(client.OpPut("report", []byte("done"))).Commit(ctx)
		return err
	})
	fmt.Println(err)
	// Output: <nil>
}

// Skip the work if the lock is held.
func ExampleLock_TryAcquire() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	for _, worker := range []string{"ann", "bob"} {
		held, err := lock.New(c, "jobs/nightly", lock.WithOwner(worker)).TryAcquire(ctx)
		var busy *lock.HeldError
		if errors.As(err, &busy) {
			fmt.Println(worker, "skips the job: it is held by", busy.Holder.Owner)
			continue
		}
		check(err)
		defer func() { check(held.Release(ctx)) }()
		fmt.Println(worker, "runs the job")
	}
	// Output:
	// ann runs the job
	// bob skips the job: it is held by ann
}

// Take several locks at once, and call code that takes one of them again.
func ExampleDoAll() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	check(lock.DoAll(ctx, c, []string{"account/2", "account/1"}, func(ctx context.Context, set *lock.HeldSet) error {
		fmt.Println("holding", set.Names())
		return lock.New(c, "account/2", lock.WithReentrant()).Do(ctx, func(_ context.Context, h *lock.Held) error {
			fmt.Println("holding", h.Name(), "again")
			return nil
		})
	}, lock.WithReentrant()))
	// Output:
	// holding [account/1 account/2]
	// holding account/2 again
}

// Ask a holder to release its lock, and take it away if it does not.
func ExampleRequestRelease() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	held, err := lock.New(c, "jobs/nightly").Acquire(ctx)
	check(err)
	check(lock.RequestRelease(ctx, c, "jobs/nightly", lock.Request{Reason: "deploy"}))
	fmt.Println("asked:", (<-held.ReleaseRequested()).Reason)

	// Break returns when the holder has released the lock, or has had its stop time.
	context.AfterFunc(held.Context(), func() { _ = held.Release(ctx) })
	check(lock.Break(ctx, c, "jobs/nightly", held.Token()))
	fmt.Println("broken:", errors.Is(context.Cause(held.Context()), lock.ErrBroken))
	// Output:
	// asked: deploy
	// broken: true
}

// Read or write.
func ExampleRWLock() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	schema := lock.NewRW(c, "schema")
	check(schema.RDo(ctx, func(context.Context, *lock.Held) error {
		_, err := schema.TryLock(ctx)
		fmt.Println("a writer is refused:", errors.Is(err, lock.ErrHeld))
		return schema.RDo(ctx, func(context.Context, *lock.Held) error {
			fmt.Println("a second reader enters")
			return nil
		})
	}))
	// Output:
	// a writer is refused: true
	// a second reader enters
}

// Read first, and write if necessary.
func ExampleUpgradeableHeld_Upgrade() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	u, err := lock.NewRW(c, "schema").ULock(ctx)
	check(err)
	if _, err := c.GetOne(ctx, "version"); errors.Is(err, client.ErrNotFound) {
		w, err := u.Upgrade(ctx) // no other writer comes in between
		check(err)
		_, err = w.Txn().Then(client.OpPut("version", []byte("1"))).Commit(ctx)
		fmt.Println("written:", err == nil)
	}
	check(u.Release(ctx))
	// Output: written: true
}

// Limit concurrent work.
func ExampleSemaphore() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	builds := lock.NewSemaphore(c, "builds", 8)
	check(builds.Do(ctx, 6, func(ctx context.Context, _ *lock.Permit) error {
		_, err := builds.TryAcquire(ctx, 3)
		fmt.Println("three more are refused:", errors.Is(err, lock.ErrHeld))
		return nil
	}))
	// Output: three more are refused: true
}

// Change the limit. It overrides the one that programs pass.
func ExampleSemaphore_SetLimit() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	builds := lock.NewSemaphore(c, "builds", 8)
	permit, err := builds.Acquire(ctx, 6)
	check(err)
	check(builds.SetLimit(ctx, 4))
	info, err := builds.Inspect(ctx)
	check(err)
	fmt.Println(info.Used, "of", info.Limit, "in use; still valid:", permit.Valid())
	check(permit.Release(ctx))
	// Output: 6 of 4 in use; still valid: true
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// cluster starts a member of its own for the example.
func cluster(ctx context.Context) (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp("", "example-lock-")
	if err != nil {
		panic(err)
	}
	s, err := server.Start(ctx, server.Config{
		DataDir:          dir,
		ListenClientURLs: []string{"http://127.0.0.1:0"},
		ListenPeerURLs:   []string{"http://127.0.0.1:0"},
	})
	if err != nil {
		panic(err)
	}
	return s.Client(), func() {
		_ = s.Stop(ctx)
		_ = os.RemoveAll(dir)
	}
}
