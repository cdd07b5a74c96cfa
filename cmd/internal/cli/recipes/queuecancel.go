package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func newQueueCancelCommand(a *app) *cobra.Command {
	var unique string
	c := &cobra.Command{
		Use:   "cancel QUEUE [ID]...",
		Short: "remove jobs, and stop those that run",
		Long: `Remove jobs, and stop those that run. Name the jobs by their IDs, or one job by its key with --unique. It is an error
if a job is not in the queue.

--unique also deletes the dead letters of the key, so that no redrive brings them back. A job that was pushed with
--until=start has no key once it has started.`,
		Example: `  latchkey queue cancel mail 0003-00-000000000000002a-8f14e45f-000000000001
  latchkey queue cancel mail 8f14e45f-1   # the short ID that the console shows
  latchkey queue cancel reminders --unique=user-7`,
		Args: idsOrKey,
		RunE: func(c *cobra.Command, args []string) error {
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				if unique != "" {
					return a.cancelUnique(c.Context(), q, unique)
				}
				return a.cancelJobs(c.Context(), q, args[1:])
			})
		},
	}
	c.Flags().StringVar(&unique, "unique", "", "remove the job that holds this key, instead of jobs with IDs")
	return a.AddGlobals(c)
}

// idsOrKey checks that a command has the name of a queue, and either IDs or --unique.
func idsOrKey(c *cobra.Command, args []string) error {
	byKey := c.Flags().Changed("unique")
	switch {
	case len(args) == 0, len(args) == 1 && !byKey:
		return cmdutil.UsageErrorf("%s takes the name of a queue, and IDs or --unique=KEY: %s", c.CommandPath(), c.UseLine())
	case len(args) > 1 && byKey:
		return cmdutil.UsageErrorf("--unique names the job by its key, and contradicts an ID argument")
	}
	return nil
}

// cancelJobs cancels the named jobs, and prints their number. It changes nothing if an id is wrong.
func (a *app) cancelJobs(ctx context.Context, q *queue.Queue[[]byte], ids []string) error {
	jobs, err := unfinishedJobs(ctx, q, ids)
	if err != nil {
		return err
	}
	return a.runBulk(ctx, bulkChange{noun: "jobs", done: "cancelled", total: len(jobs)}, func(ctx context.Context) (int, error) {
		n, err := q.CancelAll(ctx, idsOf(jobs)...)
		if err == nil && n < len(jobs) {
			err = fmt.Errorf("%w: it has left the queue meanwhile", queue.ErrNotFound)
		}
		return n, err
	})
}

// cancelUnique cancels the job that holds a key. A free key is an error, like an ID that is not in the queue.
func (a *app) cancelUnique(ctx context.Context, q *queue.Queue[[]byte], key string) error {
	removed, err := q.CancelUnique(ctx, key)
	switch {
	case errors.Is(err, client.ErrUncertain):
		return cmdutil.Uncertain(err, "it is safe to repeat the command, which finds no job if this one took effect")
	case err == nil && !removed:
		return fmt.Errorf("unique key %q: %w", key, queue.ErrNotFound)
	}
	return a.printCount("cancelled", 1, err)
}
