package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
)

const batchRetryLong = `Redrive the dead jobs of a batch, and open the batch again if it has failed. Fix the cause of the failures first.

Jobs that have succeeded do not run again. The batch ends like any other, with one more follow-up: OnSuccess, if its
jobs succeed now. The command does not wait for the end; batch wait does. It is safe to repeat, and leaves a succeeded
batch alone.

The program must have started the batch with the option AllowRetry. A retry is refused with exit code 1 if the batch
was canceled or abandoned, or a failed job has no dead letter. It is also refused while the batch is unsealed, or its
follow-up is still in the queue SET.done. After exit code 3, some jobs may still be dead: repeat the command.`

func newBatchRetryCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "retry SET ID",
		Short: "run the dead jobs of a batch again, so that it can succeed",
		Long:  batchRetryLong,
		Example: `  latchkey batch retry albums summer
  latchkey batch retry albums summer && latchkey batch wait albums summer`,
		Args: cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			return a.WithClient(func(cl *client.Client) error {
				err := a.useBatch(ctx, cl, args, func(b namedBatch) error { return a.retryBatch(ctx, b) })
				return explainDenial(args[0], err)
			})
		},
	})
}

func (a *app) retryBatch(ctx context.Context, b namedBatch) error {
	before, err := b.set.Status(ctx, b.id)
	if err != nil {
		return err
	}
	if before.Err() == nil {
		return a.Print(batchRetryAnswer(before, 0, cmdutil.Lines("batch %s has succeeded, and is left alone", b.id)))
	}
	stop := a.ShowStep(ctx, "retrying")
	redriven, err := b.set.Retry(ctx, b.id)
	stop()
	if errors.Is(err, client.ErrUncertain) {
		advice := fmt.Sprintf("%s redriven so far; fix that error, and repeat %s", jobCount(redriven), b.command("retry"))
		return cmdutil.Uncertain(explainDenial(b.name, err), advice)
	}
	if err != nil {
		return b.explainRefusal(ctx, err)
	}
	status, err := b.set.Status(ctx, b.id)
	if err != nil {
		return fmt.Errorf("batch %q is retried, with %s redriven, but its status cannot be read: %w", b.id, jobCount(redriven), err)
	}
	if status.Ended.IsZero() {
		a.checkSweeper(ctx, b.set, b.name)
	}
	return a.Print(batchRetryAnswer(status, redriven, cmdutil.Lines("batch %s is retried: %s redriven", b.id, jobCount(redriven))))
}

func jobCount(n int) string {
	if n == 1 {
		return "1 job"
	}
	return fmt.Sprintf("%d jobs", n)
}

func batchRetryAnswer(status batch.Status, redriven int, simple func(*cmdutil.Printer)) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: simple,
		JSON: struct {
			batchJSON
			Redriven int `json:"redriven"`
		}{batchOf(status), redriven},
	}
}
