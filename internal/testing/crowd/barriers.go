package crowd

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/barrier"
)

const rounds = 3

// meetInCycles has all callers join a cyclic barrier and meet. Then they leave in turn, so that each departure is a change
// of its own.
func meetInCycles(ctx context.Context, c *crowd) error {
	parties := make([]*barrier.Party, c.Size)
	c.start(func(i int) (err error) {
		parties[i], err = barrier.NewCyclic(c.client(i), c.Name, c.Size, barrier.WithMember(ownerOf(i))).Join(ctx)
		for round := 0; err == nil && round < rounds; round++ {
			_, err = parties[i].Await(ctx)
		}
		return err
	})
	return c.thenInTurn(ctx, func(i int) error { return parties[i].Leave(ctx) })
}

// meetInPhases is meetInCycles for a phaser.
func meetInPhases(ctx context.Context, c *crowd) error {
	phaser := func(i int) *barrier.Phaser {
		return barrier.NewPhaser(c.client(i), c.Name, barrier.WithMember(ownerOf(i)))
	}
	members := make([]*barrier.Registered, c.Size)
	c.start(func(i int) (err error) {
		members[i], err = phaser(i).Register(ctx)
		return err
	})
	c.callers.Wait()
	if ctx.Err() != nil {
		return nil
	}
	c.start(func(i int) error {
		for range rounds {
			phase, err := members[i].Arrive(ctx)
			if err != nil {
				return err
			}
			if _, err := phaser(i).AwaitAdvance(ctx, phase); err != nil {
				return err
			}
		}
		return nil
	})
	return c.thenInTurn(ctx, func(i int) error { return members[i].ArriveAndDeregister(ctx) })
}

// meetTwice has all callers enter a double barrier and leave it.
func meetTwice(ctx context.Context, c *crowd) error {
	c.start(func(i int) error {
		inside, err := barrier.NewDouble(c.client(i), c.Name, c.Size, barrier.WithMember(ownerOf(i))).Enter(ctx)
		if err != nil {
			return err
		}
		return inside.Leave(ctx)
	})
	return nil
}

// thenInTurn waits for the callers, and calls f for one after the other.
func (c *crowd) thenInTurn(ctx context.Context, f func(i int) error) error {
	c.callers.Wait()
	err := context.Cause(ctx)
	for i := 0; err == nil && i < c.Size; i++ {
		err = f(i)
	}
	return err
}
