package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const batchLong = `Inspect, wait for, cancel, retry and delete batches.

A batch is a number of jobs with one follow-up, which runs when all of them have ended. Programs start batches with the
package recipes/batch: SET is the name that they give to Open, and ID the one that they give to Create or Start.

The counts are those of the last sweep. A program's Run sweeps all batches of its set, and batch wait sweeps one.`

// batchSet is a set of batches with data of any type.
type batchSet = batch.Set[json.RawMessage]

func newBatchCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "batch",
		Short: "inspect, wait for, cancel, retry and delete batches of jobs",
		Long:  batchLong,
		Example: `  latchkey batch list albums
  latchkey batch status albums summer
  latchkey batch wait albums summer --wait=1h && ./announce.sh
  latchkey batch retry albums summer`,
		Args: cobra.ArbitraryArgs,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(
		newBatchListCommand(a), newBatchStatusCommand(a), newBatchFailuresCommand(a), newBatchWaitCommand(a), newBatchCancelCommand(a),
		newBatchRetryCommand(a), newBatchDeleteCommand(a),
	)
	return c
}

// namedBatch is a batch that a command line or a job names. It may not exist.
type namedBatch struct {
	client *client.Client
	set    *batchSet
	name   string // of the set
	id     string
	shell  cmdutil.Suggester
}

func (a *app) nameBatch(cl *client.Client, set *batchSet, name, id string) namedBatch {
	return namedBatch{client: cl, set: set, name: name, id: id, shell: a.Suggester()}
}

// withBatch is useBatch with a client of its own.
func (a *app) withBatch(ctx context.Context, args []string, f func(namedBatch) error) error {
	return a.WithClient(func(cl *client.Client) error { return a.useBatch(ctx, cl, args, f) })
}

// useBatch is useBatchSet for the arguments SET and ID.
func (a *app) useBatch(ctx context.Context, cl *client.Client, args []string, f func(namedBatch) error) error {
	return useBatchSet(ctx, cl, args[0], func(set *batchSet) error {
		return f(a.nameBatch(cl, set, args[0], args[1]))
	})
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

const batchStatusLong = `Show a batch's state, its counts, the jobs that it waits for, its follow-up, and the process that sweeps its set.

` + batchStatesLong + `

` + batchPendingLong + `

A failed batch that has kept what batch retry needs has the line "retryable true". A note on standard error says how
a failed batch can run again. Notes on that and on pending jobs need a terminal, or a batch with AllowRetry.

The follow-up is none while the batch is open. Then it is a job in the queue SET.done: ready, delayed, running or dead,
and finished when it has succeeded or was removed. It is unknown to a user who may not read that queue.

The exit code is 0 in every state. That of batch wait is the outcome.`

func newBatchStatusCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "status SET ID",
		Short:   "show a batch's state, counts, pending jobs and follow-up",
		Long:    batchStatusLong,
		Example: "  latchkey batch status albums summer --output=json",
		Args:    cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withBatch(c.Context(), args, func(b namedBatch) error { return a.printBatchStatus(c.Context(), b) })
		},
	})
}

func (a *app) printBatchStatus(ctx context.Context, b namedBatch) error {
	status, err := b.set.Status(ctx, b.id)
	if err != nil {
		return err
	}
	stats, err := b.set.Stats(ctx)
	if err != nil {
		return err
	}
	followUp := followUpJSON{State: followUpNone, Queue: batch.FollowUpQueue(b.name)}
	if status.Ended.IsZero() {
		a.noteSweeper(b.name, stats)
		return a.Print(batchStatusAnswer(status, a.readPending(ctx, b, status), followUp, stats))
	}
	job, err := b.set.FollowUpJob(ctx, b.id)
	switch {
	case err == nil:
		followUp.State = job.State
		followUp.Job = job.ID
		followUp.LastError = job.LastError
		a.noteFollowUp(b.name, followUp, stats)
	case errors.Is(err, queue.ErrNotFound), errors.Is(err, queue.ErrNoQueue):
		followUp.State = followUpFinished
	case errors.Is(err, client.ErrPermissionDenied):
		followUp.State = followUpUnknown
		a.Notef("cannot read the follow-up: %v", err)
	default:
		return err
	}
	if batchState(status) == batchFailed && a.wantsAdvice(ctx, b, status) {
		a.Notef("%s", b.rerunAdvice(ctx, status))
	}
	return a.Print(batchStatusAnswer(status, pendingJSON{}, followUp, stats))
}

// readPending returns as much as it can read within --timeout, and tells the user what it has left out.
func (a *app) readPending(ctx context.Context, b namedBatch, status batch.Status) pendingJSON {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	wantsNotes := a.wantsAdvice(ctx, b, status)
	pending, err := b.pending(ctx)
	if !wantsNotes {
		return pending
	}
	if err != nil {
		a.Notef("cannot read all that the batch waits for: %v", err)
	}
	if a.Output == "table" && len(pending.Queues) > 0 {
		a.Notef("the batch waits for %s", pending.summary())
	}
	if pending.MoreQueues {
		a.Notef("showing only the first %d queues with pending jobs", pendingQueuesMax)
	}
	return pending
}

// noteFollowUp tells the user what keeps a stored follow-up from running, if anything does.
func (a *app) noteFollowUp(name string, followUp followUpJSON, stats batch.Stats) {
	switch {
	case followUp.State == queue.Dead:
		a.Notef("the follow-up is a dead letter of queue %q: latchkey queue redrive QUEUE ID runs it again", followUp.Queue)
	case followUp.State != queue.Running && stats.Sweeper == "":
		a.Notef("no process sweeps set %q, so the follow-up waits: start the program that calls Run", name)
	}
}

const batchFailuresLong = `List the jobs of a batch that have failed so far.

A line has a job's queue, its ID, the reason, its key in the batch and the start of its error, separated by tabs.
The reason is dead (it became a dead letter), expired (its TTL passed) or removed (it was canceled, purged or lost).

latchkey queue get takes the queue and the ID of a dead job. When you have fixed the cause, latchkey batch retry runs
all dead jobs again, if the batch was started with AllowRetry. latchkey queue redrive helps only an open batch, which
waits for a job that is redriven. After the end it runs the job, but OnSuccess does not follow.`

func newBatchFailuresCommand(a *app) *cobra.Command {
	var limit int
	c := &cobra.Command{
		Use:   "failures SET ID",
		Short: "list the failed jobs of a batch",
		Long:  batchFailuresLong,
		Example: `  latchkey batch failures albums summer --output=table
  latchkey batch failures albums summer --limit=0 --output=json`,
		Args: cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withBatch(c.Context(), args, func(b namedBatch) error { return a.printBatchFailures(c.Context(), b, limit) })
		},
	}
	c.Flags().IntVar(&limit, "limit", listDefault, "how many at most; 0 for all")
	return a.AddGlobals(c)
}

func (a *app) printBatchFailures(ctx context.Context, b namedBatch, limit int) error {
	status, err := b.set.Status(ctx, b.id)
	if err != nil {
		return err
	}
	failures, err := collect(b.set.Failures(ctx, b.id), limit)
	if err != nil {
		return err
	}
	if err := a.Print(batchFailuresAnswer(cutList(a, failures, limit))); err != nil {
		return err
	}
	if status.Ended.IsZero() {
		a.checkSweeper(ctx, b.set, b.name)
	}
	isDead := func(f batch.Failure) bool { return f.Reason == batch.Dead }
	hasAdvice := batchState(status) == batchFailed || slices.ContainsFunc(failures, isDead)
	if hasAdvice && a.wantsAdvice(ctx, b, status) {
		a.Notef("%s", b.rerunAdvice(ctx, status))
	}
	return nil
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
			return a.withBatch(c.Context(), args, func(b namedBatch) error { return a.cancelBatch(c.Context(), b) })
		},
	})
}

func (a *app) cancelBatch(ctx context.Context, b namedBatch) error {
	stop := a.ShowStep(ctx, "canceling")
	err := b.set.Cancel(ctx, b.id)
	stop()
	if err != nil {
		return err
	}
	status, err := b.set.Status(ctx, b.id)
	if err != nil {
		return fmt.Errorf("batch %q is canceled unless it had ended, but its status cannot be read: %w", b.id, err)
	}
	if !status.Canceled {
		return fmt.Errorf("batch %q has already ended: its state is %s", b.id, batchState(status))
	}
	if status.Ended.IsZero() {
		a.checkSweeper(ctx, b.set, b.name)
	}
	return a.Print(cmdutil.Answer{Simple: cmdutil.Lines("batch %s is canceled", b.id), JSON: batchOf(status)})
}
