package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const batchLong = `Inspect, wait for and cancel batches.

A batch is a number of jobs with one follow-up, which runs when all of them have ended. Programs start batches with the
package recipes/batch: SET is the name that they give to Open, and ID the one that they give to Start.

The counts are those of the last sweep. A program's Run sweeps all batches of its set, and batch wait sweeps one.`

// batchSet is a set of batches with data of any type.
type batchSet = batch.Set[json.RawMessage]

func newBatchCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "batch",
		Short: "inspect, wait for and cancel batches of jobs",
		Long:  batchLong,
		Example: `  latchkey batch list albums
  latchkey batch status albums summer
  latchkey batch wait albums summer --wait=1h && ./announce.sh`,
		Args: cobra.ArbitraryArgs,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(
		newBatchListCommand(a), newBatchStatusCommand(a), newBatchFailuresCommand(a), newBatchWaitCommand(a), newBatchCancelCommand(a),
	)
	return c
}

// withBatchSet is useBatchSet with a client of its own.
func (a *app) withBatchSet(ctx context.Context, name string, f func(*batchSet) error) error {
	return a.WithClient(func(cl *client.Client) error { return useBatchSet(ctx, cl, name, f) })
}

// useBatchSet opens an existing set for f. If the set or a batch is missing, the error says how to find the right name.
func useBatchSet(ctx context.Context, cl *client.Client, name string, f func(*batchSet) error) error {
	set, err := batch.OpenExisting(ctx, cl, name)
	if errors.Is(err, batch.ErrNotFound) {
		return explainMissingSet(ctx, cl, name, err)
	}
	if err != nil {
		return err
	}
	err = f(set)
	if errors.Is(err, batch.ErrNotFound) {
		return fmt.Errorf("%w: latchkey batch list SET prints the batches that are open or still kept", err)
	}
	return err
}

// emptySetError is the error for a set that a program has opened, and that has no batch at the moment.
type emptySetError struct{ error }

// explainMissingSet distinguishes an empty set from an invalid or mistyped name, by the queue of its follow-ups.
func explainMissingSet(ctx context.Context, cl *client.Client, name string, notFound error) error {
	_, err := queue.Open[json.RawMessage](ctx, cl, batch.FollowUpQueue(name), queue.MustExist())
	switch {
	case err == nil:
		return emptySetError{notFound}
	case errors.Is(err, queue.ErrName):
		return fmt.Errorf("invalid set name %q: %w", name, err)
	}
	return fmt.Errorf("%w: latchkey batch list prints the sets that have a batch", notFound)
}

// noteSweeper tells the user what keeps the open batches of a set from ending, if anything does.
func (a *app) noteSweeper(name string, stats batch.Stats) {
	switch {
	case stats.Sweeper == "":
		a.Notef("no process sweeps set %q, so its counts lag and its batches do not end: start the program that calls Run", name)
	case stats.SweepError != "":
		a.Notef("process %s cannot sweep all of set %q: %s", stats.Sweeper, name, stats.SweepError)
	}
}

// checkSweeper is noteSweeper for a command whose result does not depend on the sweeper.
func (a *app) checkSweeper(ctx context.Context, set *batchSet, name string) {
	stats, err := set.Stats(ctx)
	if err != nil {
		a.Notef("cannot tell whether a process sweeps set %q: %v", name, err)
		return
	}
	a.noteSweeper(name, stats)
}

const batchListLong = `List the batches of a set, the open ones first. Without SET, list the sets that have a batch.

A line has a batch's ID, its state, and the numbers of its pending, succeeded and failed jobs, separated by tabs.

` + batchStatesLong

func newBatchListCommand(a *app) *cobra.Command {
	var limit int
	c := &cobra.Command{
		Use:   "list [SET]",
		Short: "list the batches of a set, or all sets",
		Long:  batchListLong,
		Example: `  latchkey batch list
  latchkey batch list albums --output=table`,
		Args: cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 {
				return a.WithClient(func(cl *client.Client) error { return a.printBatches(c.Context(), cl, args[0], limit) })
			}
			if err := cmdutil.RefuseFlags(c.Flags(), "without a SET", "limit"); err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error {
				names, err := batch.Sets(c.Context(), cl)
				if err != nil {
					return err
				}
				return a.Print(batchSetsAnswer(names))
			})
		},
	}
	c.Flags().IntVar(&limit, "limit", listDefault, "how many at most; 0 for all")
	return a.AddGlobals(c)
}

func (a *app) printBatches(ctx context.Context, cl *client.Client, name string, limit int) error {
	err := useBatchSet(ctx, cl, name, func(set *batchSet) error {
		batches, err := collect(set.List(ctx), limit)
		if err != nil {
			return err
		}
		if len(batches) > 0 && batches[0].Ended.IsZero() {
			a.checkSweeper(ctx, set, name)
		}
		return a.Print(batchesAnswer(cutList(a, batches, limit)))
	})
	if errors.As(err, new(emptySetError)) {
		return a.Print(batchesAnswer(nil))
	}
	return err
}

const batchStatusLong = `Show a batch's state, its counts, its follow-up, and the process that sweeps its set.

` + batchStatesLong + `

The follow-up is none while the batch is open. Then it is a job in the queue SET.done: ready, delayed, running or dead,
and finished when it has succeeded or was removed. It is unknown to a user who may not read that queue.

The exit code is 0 in every state. That of batch wait is the outcome.`

func newBatchStatusCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "status SET ID",
		Short:   "show a batch's state, counts and follow-up",
		Long:    batchStatusLong,
		Example: "  latchkey batch status albums summer --output=json",
		Args:    cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withBatchSet(c.Context(), args[0], func(set *batchSet) error {
				return a.printBatchStatus(c.Context(), set, args[0], args[1])
			})
		},
	})
}

func (a *app) printBatchStatus(ctx context.Context, set *batchSet, name, id string) error {
	status, err := set.Status(ctx, id)
	if err != nil {
		return err
	}
	stats, err := set.Stats(ctx)
	if err != nil {
		return err
	}
	followUp := followUpJSON{State: followUpNone, Queue: batch.FollowUpQueue(name)}
	if status.Ended.IsZero() {
		a.noteSweeper(name, stats)
		return a.Print(batchStatusAnswer(status, followUp, stats))
	}
	job, err := set.FollowUpJob(ctx, id)
	switch {
	case err == nil:
		followUp.State = job.State
		followUp.Job = job.ID
		followUp.LastError = job.LastError
		a.noteFollowUp(name, followUp, stats)
	case errors.Is(err, queue.ErrNotFound), errors.Is(err, queue.ErrNoQueue):
		followUp.State = followUpFinished
	case errors.Is(err, client.ErrPermissionDenied):
		followUp.State = followUpUnknown
		a.Notef("cannot read the follow-up: %v", err)
	default:
		return err
	}
	return a.Print(batchStatusAnswer(status, followUp, stats))
}

// noteFollowUp tells the user what keeps a stored follow-up from running, if anything does.
func (a *app) noteFollowUp(name string, followUp followUpJSON, stats batch.Stats) {
	switch {
	case followUp.State == queue.Dead:
		a.Notef("the follow-up is a dead letter of queue %q: latchkey queue redrive runs it again", followUp.Queue)
	case followUp.State != queue.Running && stats.Sweeper == "":
		a.Notef("no process sweeps set %q, so the follow-up waits: start the program that calls Run", name)
	}
}

const batchFailuresLong = `List the jobs of a batch that have failed so far.

A line has a job's queue, its ID, the reason, its key in the batch and the start of its error, separated by tabs.
The reason is dead (it became a dead letter), expired (its TTL passed) or removed (it was canceled, purged or lost).

latchkey queue get and latchkey queue redrive take the queue and the ID of a dead job. An open batch waits for a job
that is redriven. The outcome and the failures of an ended batch do not change.`

func newBatchFailuresCommand(a *app) *cobra.Command {
	var limit int
	c := &cobra.Command{
		Use:   "failures SET ID",
		Short: "list the failed jobs of a batch",
		Long:  batchFailuresLong,
		Example: `  latchkey batch failures albums summer --output=table
  latchkey batch failures albums summer --limit=0 | awk '$3 == "dead" {print $1,$2}' | xargs -rn2 latchkey queue redrive`,
		Args: cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			return a.withBatchSet(ctx, args[0], func(set *batchSet) error {
				status, err := set.Status(ctx, args[1])
				if err != nil {
					return err
				}
				failures, err := collect(set.Failures(ctx, args[1]), limit)
				if err != nil {
					return err
				}
				if status.Ended.IsZero() {
					a.checkSweeper(ctx, set, args[0])
				}
				return a.Print(batchFailuresAnswer(cutList(a, failures, limit)))
			})
		},
	}
	c.Flags().IntVar(&limit, "limit", listDefault, "how many at most; 0 for all")
	return a.AddGlobals(c)
}

const batchCancelLong = `Close a batch to new jobs, remove its pending jobs, and stop those that run. It is safe to repeat.

The next sweep ends the batch, and its follow-up is OnFailure. A batch that has ended in another way stays as it is,
and the exit code is 1.`

func newBatchCancelCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "cancel SET ID",
		Short:   "cancel a batch and its pending jobs",
		Long:    batchCancelLong,
		Example: "  latchkey batch cancel albums summer",
		Args:    cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withBatchSet(c.Context(), args[0], func(set *batchSet) error {
				return a.cancelBatch(c.Context(), set, args[0], args[1])
			})
		},
	})
}

func (a *app) cancelBatch(ctx context.Context, set *batchSet, name, id string) error {
	stop := a.ShowStep(ctx, "canceling")
	err := set.Cancel(ctx, id)
	stop()
	if err != nil {
		return err
	}
	status, err := set.Status(ctx, id)
	if err != nil {
		return fmt.Errorf("batch %q is canceled unless it had ended, but its status cannot be read: %w", id, err)
	}
	if !status.Canceled {
		return fmt.Errorf("batch %q has already ended: its state is %s", id, batchState(status))
	}
	if status.Ended.IsZero() {
		a.checkSweeper(ctx, set, name)
	}
	return a.Print(cmdutil.Answer{Simple: cmdutil.Lines("batch %s is canceled", id), JSON: batchOf(status)})
}
