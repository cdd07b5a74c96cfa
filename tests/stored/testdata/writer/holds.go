package main

import (
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

// writeBarriers leaves a closed gate, a latch that has counted one of three, and barriers whose members are still there.
func writeBarriers(c *client.Client) {
	check(barrier.NewGate(c, "gate").Hold(ctx))

	latch := barrier.NewLatch(c, "latch")
	must(latch.Init(ctx, 3))
	must(latch.CountDown(ctx, "a"))

	var parties sync.WaitGroup
	for range 2 {
		party := must(barrier.NewCyclic(c, "cyclic", 2).Join(ctx))
		parties.Go(func() { must(party.Await(ctx)) })
		parties.Go(func() { must(barrier.NewDouble(c, "double", 2).Enter(ctx)) })
	}
	parties.Wait()

	must(must(barrier.NewPhaser(c, "phaser").Register(ctx)).Arrive(ctx))
	awaitValue(c, "phaser.gen", `"phase":1`)
}

func holdLocks(c *client.Client) {
	owner := lock.WithOwner("writer")
	note(c, "token", must(lock.New(c, "mutex", owner, lock.WithInfo("migrating")).Acquire(ctx)).Token())
	must(lock.New(c, "delayed", owner, lock.WithDelay(20*time.Second)).Acquire(ctx))
	must(lock.NewRW(c, "rw", owner).RLock(ctx))
	semaphore := lock.NewSemaphore(c, "semaphore", 3, owner)
	check(semaphore.SetLimit(ctx, 3))
	must(semaphore.Acquire(ctx, 2))
	must(election.New[string](c, "election", election.WithIdentity("writer"), election.WithPriority(1)).Campaign(ctx, "old"))
}

func register(c *client.Client) {
	must(discovery.Register(ctx, c, discovery.Instance[string]{Service: "web", ID: "w1", Addr: "192.0.2.1:80", Zone: "z", Meta: "m"}))
	must(membership.Join(ctx, c, "fleet", "f1", "m"))
}
