package recipes

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueRedriveLong = `Put dead jobs back into the queue: those named, those that the flags select, or with --all every one.

` + selectorsLong + `

For the jobs of a batch, use latchkey batch retry. If the batch has ended, a redrive runs its jobs, but OnSuccess does
not follow. A note names such batches among the first 100 jobs: on a terminal all, otherwise those that are retryable.`

func newQueueRedriveCommand(a *app) *cobra.Command {
	var flags selectors
	c := &cobra.Command{
		Use:   "redrive QUEUE [ID]...",
		Short: "put dead jobs back into the queue: those named or selected, or all",
		Long:  queueRedriveLong,
		Example: `  latchkey queue redrive mail --all
  latchkey queue redrive mail --error=503 --since=2h
  latchkey queue redrive exports --tenant=acme
  latchkey queue redrive mail 0003-00-000000000000002a-8f14e45f-000000000001`,
		Args: someOf(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			selection, err := flags.letters(c, args[1:])
			if err != nil {
				return err
			}
			if err := cmdutil.CheckSelection(c, "an ID", len(selection.ids), selectorNames...); err != nil {
				return err
			}
			return a.withClientAndQueue(ctx, args[0], func(cl *client.Client, q *queue.Queue[[]byte]) error {
				if flags.count {
					return a.printMatches(selection.count(ctx, q))
				}
				return a.redrive(ctx, cl, q, selection)
			})
		},
	}
	c.Flags().Bool("all", false, "every dead job")
	flags.bind(c)
	return a.AddGlobals(c)
}

// redrive redrives the letters, and prints their number. It changes nothing if an id is wrong.
func (a *app) redrive(ctx context.Context, cl *client.Client, q *queue.Queue[[]byte], selection letterSelection) error {
	var letters []queue.Info
	err := a.runBulk(ctx, bulkChange{noun: "dead letters", done: "redriven"}, func(ctx context.Context) (n int, err error) {
		if len(selection.ids) > 0 {
			n, letters, err = redriveNamed(ctx, q, selection.ids)
		} else {
			n, letters, err = a.redriveMatching(ctx, q, selection.filter)
		}
		return n, err
	})
	if err != nil {
		return err
	}
	a.noteBatchesOf(ctx, cl, letters)
	return nil
}

// redriveNamed also returns the letters.
func redriveNamed(ctx context.Context, q *queue.Queue[[]byte], names []string) (int, []queue.Info, error) {
	letters, err := deadJobs(ctx, q, names)
	if err != nil {
		return 0, nil, err
	}
	n, err := q.Dead().Redrive(ctx, idsOf(letters)...)
	return n, letters, err
}

// redriveMatching also returns the first of the letters, or none if it cannot read them within --timeout.
func (a *app) redriveMatching(ctx context.Context, q *queue.Queue[[]byte], filter queue.Filter) (int, []queue.Info, error) {
	reading, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	first := filter
	first.Limit = adviceJobsMax
	letters, _ := collect(q.Items(reading, first), 0) // they only serve for advice
	n, err := q.Redrive(ctx, filter)
	return n, letters, err
}
