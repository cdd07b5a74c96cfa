package main

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// together starts work when all parties have called it, and returns when all have finished theirs.
// If one of them fails or dies, the others get barrier.ErrBroken with the reason.
func together(ctx context.Context, c *client.Client, parties int, work func(context.Context) error) error {
	in, err := barrier.NewDouble(c, "inventory", parties).Enter(ctx)
	if err != nil {
		return err
	}
	working, cancel := context.WithCancel(in.Context()) // ends if this party is lost or the barrier breaks
	defer cancel()
	defer context.AfterFunc(ctx, cancel)() // and with ctx, as at SIGTERM
	if err := work(working); err != nil {
		return errors.Join(err, in.Fail(ctx, err))
	}
	return in.Leave(ctx)
}
