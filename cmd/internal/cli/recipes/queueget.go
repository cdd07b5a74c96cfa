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

const queueGetLong = `Show a job with its progress or result, and its last failed attempts. A finished job is found only if the queue keeps it
(see latchkey queue keep), or its result is kept. --unique finds the job that holds a key, or else the key's last dead
letter.

--watch prints a line for the job now, and another when its state, attempts or progress have changed. It can skip
changes, but not the job's end. Then it exits with 0 if the job has succeeded, and with 4 if it is dead, canceled,
replaced or expired. If the job leaves the queue and nothing is kept of it, the exit code is 1, also after a success.

` + waitingLong + ` --watch shows no reason.`

func newQueueGetCommand(a *app) *cobra.Command {
	var unique string
	var watch bool
	c := &cobra.Command{
		Use:   "get QUEUE [ID]",
		Short: "show a job with its progress, result and failed attempts, or follow it",
		Long:  queueGetLong,
		Example: `  latchkey queue get mail 0003-00-000000000000002a-8f14e45f-000000000001
  latchkey queue get mail 8f14e45f-1   # the short ID that the console shows
  latchkey queue get imports --unique=file-7 --watch`,
		Args: cobra.MatchAll(idsOrKey, cmdutil.Between(1, 2)),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			var conf client.Config
			if watch {
				conf.Logger = a.Warnings() // it outlasts outages
			}
			return a.WithClientAs(conf, func(cl *client.Client) error {
				return useQueue(ctx, cl, args[0], []queue.Option{queue.MustExist()}, func(q *queue.Queue[[]byte]) error {
					job, err := findByIDOrKey(ctx, q, args[1:], unique)
					if err != nil {
						return err
					}
					if watch {
						return a.watchJob(ctx, q, job.ID)
					}
					reasons, err := a.whyWaiting(ctx, q, job)
					if err != nil {
						return err
					}
					if err := a.Print(jobAnswer(job, reasons[job.ID])); err != nil {
						return err
					}
					a.noteBatchesOf(ctx, cl, []queue.Info{job})
					return nil
				})
			})
		},
	}
	c.Flags().StringVar(&unique, "unique", "", "show the job that has this key, instead of the one with an ID")
	c.Flags().BoolVar(&watch, "watch", false, "print each change until the job has ended")
	return a.AddGlobals(c)
}

// findByIDOrKey returns the job with the one id, or without an id the job with the unique key.
func findByIDOrKey(ctx context.Context, q *queue.Queue[[]byte], ids []string, key string) (queue.Info, error) {
	if len(ids) == 0 {
		return q.GetUnique(ctx, key)
	}
	jobs, err := findJobs(ctx, q, ids)
	if err != nil {
		return queue.Info{}, err
	}
	return jobs[0], nil
}

// watchJob prints a job until it has ended. It returns nil only if the job has succeeded.
func (a *app) watchJob(ctx context.Context, q *queue.Queue[[]byte], id queue.ID) error {
	defer a.EndWithReader()()
	var last queue.State
	for job, err := range q.Watch(ctx, id) {
		if errors.Is(err, queue.ErrNotFound) {
			return fmt.Errorf("%w, and its outcome is not kept: see latchkey queue keep --help", err)
		}
		if err != nil {
			return err
		}
		if err := a.Print(jobChangeAnswer(job)); err != nil {
			return err
		}
		last = job.State
	}
	if last != queue.Succeeded {
		return cmdutil.ExitCode{Code: cmdutil.ExitJobFailed, Err: fmt.Errorf("job %s has not succeeded: its state is %s", id, last)}
	}
	return nil
}
