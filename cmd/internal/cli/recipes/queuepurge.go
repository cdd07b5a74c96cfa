package recipes

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queuePurgeLong = `Delete the ready and delayed jobs, or those that the flags select. Running jobs, dead letters and finished jobs are
deleted only if --state names them.

` + selectorsLong

func newQueuePurgeCommand(a *app) *cobra.Command {
	var flags selectors
	c := &cobra.Command{
		Use:   "purge QUEUE",
		Short: "delete the jobs that wait, or those in a state",
		Long:  queuePurgeLong,
		Example: `  latchkey queue purge mail
  latchkey queue purge exports --tenant=acme
  latchkey queue purge mail --state=dead
  latchkey queue purge mail --state=dead --until=7d --count`,
		Args: oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			filter, err := flags.filter(time.Now())
			if err != nil {
				return err
			}
			return a.withQueue(ctx, args[0], func(q *queue.Queue[[]byte]) error {
				if flags.count {
					isPurged := func(job queue.Info) bool { return job.State != queue.Running || filter.State == queue.Running }
					return a.printMatches(countJobs(ctx, q, filter, isPurged))
				}
				return a.runBulk(ctx, bulkChange{noun: "jobs", done: "purged"}, func(ctx context.Context) (int, error) {
					return q.Purge(ctx, filter)
				})
			})
		},
	}
	flags.bindWithState(c)
	return a.AddGlobals(c)
}
