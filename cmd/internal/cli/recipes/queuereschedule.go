package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueRescheduleLong = `Let waiting jobs run now, or after --delay: those named, those that the flags select, or with --all every one.

It is an error if a named job cannot be moved. A selection skips such jobs: those that run, those whose TTL would end
first, and those of a group unless they wait for a retry. --count includes the last two kinds.

` + selectorsLong

// namedOneByOneMax is up to how many named jobs are moved one by one, so that an error has the job's own reason.
const namedOneByOneMax = 60

func newQueueRescheduleCommand(a *app) *cobra.Command {
	var flags selectors
	var delay time.Duration
	c := &cobra.Command{
		Use:   "reschedule QUEUE [ID]...",
		Short: "let waiting jobs run now, or after a delay",
		Long:  queueRescheduleLong,
		Example: `  latchkey queue reschedule mail --state=delayed --error=503
  latchkey queue reschedule exports --tenant=acme --delay=1h
  latchkey queue reschedule mail 0003-00-000000000000002a-8f14e45f-000000000001`,
		Args: someOf(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, ids := c.Context(), args[1:]
			if delay < 0 {
				return cmdutil.UsageErrorf("--delay %v must not be negative", delay)
			}
			filter, err := flags.waiting(c, len(ids))
			if err != nil {
				return err
			}
			return a.withQueue(ctx, args[0], func(q *queue.Queue[[]byte]) error {
				switch {
				case len(ids) > namedOneByOneMax:
					return a.rescheduleMany(ctx, q, ids, delay)
				case len(ids) > 0:
					return a.changeJobs(ctx, q, ids, "rescheduled", func(ctx context.Context, id queue.ID) error {
						return q.Reschedule(ctx, id, time.Now().Add(delay))
					})
				case flags.count:
					return a.printMatches(countJobs(ctx, q, filter, func(job queue.Info) bool { return job.State != queue.Running }))
				}
				return a.runBulk(ctx, bulkChange{noun: "jobs", done: "rescheduled"}, func(ctx context.Context) (int, error) {
					return q.RescheduleMatching(ctx, time.Now().Add(delay), filter)
				})
			})
		},
	}
	c.Flags().DurationVar(&delay, "delay", 0, "how long the jobs wait, from now")
	c.Flags().Bool("all", false, "every ready and delayed job")
	c.Flags().StringVar(&flags.state, "state", "", "ready or delayed")
	flags.bind(c)
	return a.AddGlobals(c)
}

// rescheduleMany moves the named jobs in batches, and prints their number. It changes nothing if an id is wrong.
func (a *app) rescheduleMany(ctx context.Context, q *queue.Queue[[]byte], ids []string, delay time.Duration) error {
	jobs, err := unfinishedJobs(ctx, q, ids)
	if err != nil {
		return err
	}
	return a.runBulk(ctx, bulkChange{noun: "jobs", done: "rescheduled", total: len(jobs)}, func(ctx context.Context) (int, error) {
		n, err := q.RescheduleAll(ctx, time.Now().Add(delay), idsOf(jobs)...)
		if err == nil && n < len(jobs) {
			err = errors.New("the others cannot be moved: they run, are dead or gone, are in a group, or their TTL would end first")
		}
		return n, err
	})
}

// waiting returns the filter of a command that takes either so many IDs or selectors for waiting jobs.
func (s *selectors) waiting(c *cobra.Command, ids int) (queue.Filter, error) {
	if err := cmdutil.CheckSelection(c, "an ID", ids, selectorNames...); err != nil {
		return queue.Filter{}, err
	}
	if ids > 0 {
		return queue.Filter{}, cmdutil.RefuseBeside(c.Flags(), "an ID argument", "count")
	}
	f, err := s.filter(time.Now())
	if err == nil && f.State != "" && f.State != queue.Ready && f.State != queue.Delayed {
		return f, cmdutil.UsageErrorf("--state %q: choose ready or delayed", s.state)
	}
	return f, err
}
