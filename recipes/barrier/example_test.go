package barrier_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/server"
)

// Three workers share out some work, and go on when all of it is done.
func Example() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	var mu sync.Mutex
	done := 0
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			in, err := barrier.NewDouble(c, "jobs/import", 3).Enter(ctx)
			if err != nil {
				fmt.Println(err)
				return
			}
			mu.Lock()
			done += 10 * in.Arrival().Parties // the work
			mu.Unlock()
			if err := in.Leave(ctx); err != nil {
				fmt.Println(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			fmt.Println("all have finished:", done)
		})
	}
	wg.Wait()
	// Output:
	// all have finished: 90
	// all have finished: 90
	// all have finished: 90
}

// One of two workers fails, and the other learns why.
func ExampleInside_Fail() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	var wg sync.WaitGroup
	wg.Go(func() {
		in := must(barrier.NewDouble(c, "jobs/import", 2, barrier.WithMember("ann")).Enter(ctx))
		check(in.Fail(ctx, errors.New("disk is full")))
	})
	in := must(barrier.NewDouble(c, "jobs/import", 2).Enter(ctx))
	fmt.Println(errors.Unwrap(in.Leave(ctx)))
	wg.Wait()
	// Output:
	// barrier "jobs/import", generation 0, is broken: member "ann" failed: disk is full
}

// A latch counts what is done by its name, however often that is reported.
func ExampleLatch() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	shards := barrier.NewLatch(c, "load/shards")
	if _, err := shards.Init(ctx, 2); err != nil {
		fmt.Println(err)
		return
	}
	for _, id := range []string{"shard-0", "shard-0", "shard-1"} {
		left, err := shards.CountDown(ctx, id)
		fmt.Println(id, left, err)
	}
	fmt.Println("open:", shards.Wait(ctx))
	// Output:
	// shard-0 1 <nil>
	// shard-0 1 <nil>
	// shard-1 0 <nil>
	// open: <nil>
}

// A latch that was deleted can be made again, for another number.
func ExampleLatch_Delete() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	shards := barrier.NewLatch(c, "load/shards")
	for _, n := range []int{1, 3} {
		must(shards.Init(ctx, n))
		fmt.Println("left:", must(shards.CountDown(ctx, "shard-0")))
		check(shards.Delete(ctx))
	}
	// Output:
	// left: 0
	// left: 2
}

// Two workers meet after each round, and one of them stores the result in between. The transaction commits only for the
// current run of the action, so it is safe if another party has to repeat that.
func ExampleCyclic() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	save := barrier.WithAction(func(ctx context.Context, trip *barrier.Trip) error {
		fmt.Println("saving round", trip.Generation)
		_, err := trip.Txn().Then(client.OpPut("jobs/checkpoint", fmt.Append(nil, trip.Generation))).Commit(ctx)
		return err
	})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			party := must(barrier.NewCyclic(c, "jobs/train", 2, save).Join(ctx))
			for range 2 {
				must(party.Await(ctx))
			}
			check(party.Leave(ctx))
		})
	}
	wg.Wait()
	// Output:
	// saving round 0
	// saving round 1
}

// A phase waits for the parties that are registered at the time.
func ExamplePhaser() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	phaser := barrier.NewPhaser(c, "jobs/crawl")
	stays, goes := must(phaser.Register(ctx)), must(phaser.Register(ctx))
	phase := must(stays.Arrive(ctx))
	check(goes.ArriveAndDeregister(ctx))
	fmt.Println("now in phase", must(phaser.AwaitAdvance(ctx, phase)))
	check(stays.ArriveAndDeregister(ctx))
	// Output: now in phase 1
}

// A gate holds a worker back during a migration.
func ExampleGate() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	gate := barrier.NewGate(c, "db/migration")
	check(gate.Hold(ctx))
	var worker sync.WaitGroup
	worker.Go(func() {
		check(gate.Wait(ctx))
		fmt.Println("working")
	})
	fmt.Println("migrating")
	check(gate.Open(ctx))
	worker.Wait()
	// Output:
	// migrating
	// working
}

// With Shrink, a round is completed without a party that was lost.
func ExampleWithOnLoss() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	shrink, session := barrier.WithOnLoss(barrier.Shrink), must(c.NewSession(ctx))
	survivor := must(barrier.NewCyclic(c, "jobs/train", 2, shrink, barrier.WithMember("survivor")).Join(ctx))
	must(barrier.NewCyclic(c, "jobs/train", 2, shrink, barrier.WithSession(session)).Join(ctx))
	check(session.Close(ctx)) // as when its process dies

	fmt.Println(must(survivor.Await(ctx)).Members)
	check(survivor.Leave(ctx))
	// Output: [survivor]
}

// After ErrBroken, a party leaves and joins again.
func Example_broken() {
	ctx := context.Background()
	c, stop := cluster(ctx)
	defer stop()

	b := barrier.NewCyclic(c, "jobs/train", 1)
	party := must(b.Join(ctx))
	check(b.Reset(ctx)) // as an operator would
	<-party.Context().Done()
	fmt.Println("broken:", errors.Is(party.Leave(ctx), barrier.ErrBroken))

	party = must(b.Join(ctx))
	fmt.Println("generation", must(party.Await(ctx)).Generation)
	check(party.Leave(ctx))
	// Output:
	// broken: true
	// generation 1
}

// check and must stand for the examples' error handling.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// cluster starts a member of its own for the example.
func cluster(ctx context.Context) (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp("", "example-barrier-")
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
