package recipes

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueListLong = `List the waiting and running jobs of a queue, or those in a state. Without QUEUE, list all queues.

A line has a job's ID, state and payload, separated by tabs. Those of due=, group=, tenant=, unique=, ended= and
result= that the job has follow. Finished jobs come newest first, and only from a queue that keeps them: see
latchkey queue keep.

` + waitingLong + `

` + selectorsLong

func newQueueListCommand(a *app) *cobra.Command {
	var flags selectors
	var limit int
	c := &cobra.Command{
		Use:   "list [QUEUE]",
		Short: "list the jobs of a queue, or all queues",
		Long:  queueListLong,
		Example: `  latchkey queue list mail --output=table
  latchkey queue list mail --state=delayed --limit=1000
  latchkey queue list exports --tenant=acme
  latchkey queue list mail --state=finished --since=1h --count`,
		Args: cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			filter, err := flags.filter(time.Now())
			if err != nil {
				return err
			}
			if len(args) == 0 {
				if err := cmdutil.RefuseFlags(c.Flags(), "without a QUEUE", append([]string{"limit", "count"}, selectorNames...)...); err != nil {
					return err
				}
				return a.printQueueNames(ctx)
			}
			return a.withQueue(ctx, args[0], func(q *queue.Queue[[]byte]) error {
				if flags.count {
					return a.printMatches(countJobs(ctx, q, filter, anyJob))
				}
				return a.listJobs(ctx, q, filter, limit)
			})
		},
	}
	flags.bindWithState(c)
	c.Flags().IntVar(&limit, "limit", listDefault, "how many at most; 0 for all")
	return a.AddGlobals(c)
}

func (a *app) listJobs(ctx context.Context, q *queue.Queue[[]byte], filter queue.Filter, limit int) error {
	jobs, err := readJobs(ctx, q, filter, limit)
	if err != nil {
		return err
	}
	if len(jobs) == 0 && isFinished(filter.State) {
		a.noteMissingRecord(ctx, q)
	}
	jobs = cutList(a, jobs, limit)
	reasons, err := a.whyWaiting(ctx, q, jobs...)
	if err != nil {
		return err
	}
	return a.Print(jobsAnswer(jobs, reasons))
}

// isFinished reports whether a state selects jobs of the record.
func isFinished(state queue.State) bool {
	switch state {
	case queue.Finished, queue.Succeeded, queue.Canceled, queue.Replaced, queue.Expired:
		return true
	}
	return false
}

// noteMissingRecord explains an empty list on a terminal. A script may take any text on standard error for a failure.
func (a *app) noteMissingRecord(ctx context.Context, q *queue.Queue[[]byte]) {
	if _, terminal := cmdutil.TerminalOf(a.ErrOut); !terminal {
		return
	}
	if st, err := q.Stats(ctx); err == nil && st.KeepJobs == 0 {
		a.Notef("queue %q keeps no finished jobs: see latchkey queue keep --help", q.Name())
	}
}

func newQueueDeadCommand(a *app) *cobra.Command {
	var flags selectors
	var limit int
	c := &cobra.Command{
		Use:   "dead QUEUE [ID]...",
		Short: "list the jobs that have failed too often",
		Long:  "List dead letters: all, those named, or those that the flags select. The table and JSON have their errors.\n\n" + selectorsLong,
		Example: `  latchkey queue dead mail --output=table
  latchkey queue dead mail --error=503 --since=2h --count`,
		Args: someOf(0),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			selection, err := flags.letters(c, args[1:])
			if err != nil {
				return err
			}
			return a.withClientAndQueue(ctx, args[0], func(cl *client.Client, q *queue.Queue[[]byte]) error {
				if flags.count {
					return a.printMatches(selection.count(ctx, q))
				}
				letters, err := selection.read(ctx, q, limit)
				if err != nil {
					return err
				}
				letters = cutList(a, letters, limit)
				if err := a.Print(jobsAnswer(letters, nil)); err != nil {
					return err
				}
				a.noteBatchesOf(ctx, cl, letters)
				return nil
			})
		},
	}
	flags.bind(c)
	c.Flags().IntVar(&limit, "limit", listDefault, "how many are listed at most; 0 for all")
	return a.AddGlobals(c)
}
