package recipes

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
)

const batchDeleteLong = `Delete an ended batch, which frees its ID and its space. It also deletes the batch's outputs and dead letters, and
cancels those that were redriven, so no job of the batch runs later.

It prints 1, or 0 if the set has no such batch, so it is safe to repeat. A set that no program has opened is an error.
It is refused with exit code 1 until the batch has ended and its follow-up has left the queue SET.done.`

func newBatchDeleteCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "delete SET ID",
		Short:   "delete an ended batch, so that its ID can be used again",
		Long:    batchDeleteLong,
		Example: "  latchkey batch delete albums summer",
		Args:    cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			return a.WithClient(func(cl *client.Client) error {
				set, err := openEvenIfEmpty(ctx, cl, args[0])
				if err == nil {
					err = a.deleteBatch(ctx, a.nameBatch(cl, set, args[0], args[1]))
				}
				return explainDenial(args[0], err)
			})
		},
	})
}

// openEvenIfEmpty opens a set that has a batch, or that a program has opened. It creates nothing for a mistyped name.
func openEvenIfEmpty(ctx context.Context, cl *client.Client, name string) (*batchSet, error) {
	set, err := batch.OpenExisting(ctx, cl, name)
	if errors.Is(err, batch.ErrNotFound) {
		err = explainMissingSet(ctx, cl, name, err)
	}
	if errors.As(err, new(emptySetError)) {
		return batch.Open[json.RawMessage](ctx, cl, name)
	}
	return set, err
}

// deleteBatch calls Delete also for a missing batch, which finishes a call that was interrupted.
func (a *app) deleteBatch(ctx context.Context, b namedBatch) error {
	_, err := b.set.Status(ctx, b.id)
	missing := errors.Is(err, batch.ErrNotFound)
	if err != nil && !missing {
		return err
	}
	stop := a.ShowStep(ctx, "deleting")
	err = b.set.Delete(ctx, b.id)
	stop()
	switch {
	case errors.Is(err, client.ErrUncertain):
		return cmdutil.Uncertain(explainDenial(b.name, err), "it is safe to repeat "+b.command("delete"))
	case err != nil:
		return b.explainRefusal(ctx, err)
	case missing:
		list := b.shell.Suggest("batch list", b.setArg())
		a.Notef("nothing was deleted: set %q has no batch %q; %s prints its batches", b.name, b.id, list)
		return a.printCount("deleted", 0, nil)
	}
	return a.printCount("deleted", 1, nil)
}
