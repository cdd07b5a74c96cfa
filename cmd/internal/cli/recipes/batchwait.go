package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
)

const batchWaitLong = `Wait until a batch has ended, and print its state and counts. A terminal shows the progress meanwhile.

It sweeps the batch itself, so it needs no program that calls Run, but the same permissions. It outlasts outages, and
does not wait for the follow-up. A signal ends only the wait, not the batch. If --wait expires, the error names the
queues that the batch waits for.

Exit codes:
  0    the batch has succeeded
  4    the batch has ended without success: a job failed, or it was canceled or abandoned
  124  --wait expired first
  1    another error, such as a batch that does not exist
  2    invalid command line`

const (
	// lastSweepTime is how long before the end of --wait a new Wait begins, which sweeps at once. An older one pauses for
	// seconds. It is also the shortest wait, so that a script that polls sees the end of a batch that nothing else sweeps.
	lastSweepTime = time.Second
	// batchCountInterval limits how often the progress line makes a member count a batch's keys.
	batchCountInterval = time.Second
	// batchBarWidth keeps the progress line within 80 columns.
	batchBarWidth = 20
)

// batchWaitOptions are the flags of batch wait.
type batchWaitOptions struct {
	wait    time.Duration
	bounded bool // wait was given
}

func newBatchWaitCommand(a *app) *cobra.Command {
	var o batchWaitOptions
	c := &cobra.Command{
		Use:   "wait SET ID",
		Short: "wait until a batch has ended; the exit code is its outcome",
		Long:  batchWaitLong,
		Example: `  latchkey batch wait albums summer && ./announce.sh
  latchkey batch wait albums summer --wait=10m --output=json`,
		Args: cmdutil.Exactly("SET", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			o.bounded = c.Flags().Changed("wait")
			err := a.WithClientAs(client.Config{Logger: a.WarningsAboveProgress()}, func(cl *client.Client) error {
				return a.useBatch(ctx, cl, args, func(b namedBatch) error { return a.printBatchOutcome(ctx, b, o) })
			})
			return a.waited(ctx, err)
		},
	}
	c.Flags().DurationVar(&o.wait, "wait", 0, "how long to wait at most; less than 1s counts as 1s (no limit)")
	return a.AddGlobals(c)
}

// printBatchOutcome prints a batch when it has ended, and returns an ExitCode unless it has succeeded.
func (a *app) printBatchOutcome(ctx context.Context, b namedBatch, o batchWaitOptions) error {
	status, outcome := a.awaitBatch(ctx, b, o)
	if outcome != nil && !errors.Is(outcome, batch.ErrFailed) {
		return outcome
	}
	if err := a.Print(batchAnswer(status)); err != nil {
		return err
	}
	if outcome == nil {
		return nil
	}
	if status.Failed > 0 {
		outcome = fmt.Errorf("%w: latchkey batch failures lists the failed jobs", outcome)
	}
	if batchState(status) == batchFailed {
		outcome = fmt.Errorf("%w; %s", outcome, b.rerunAdvice(ctx, status))
	}
	return cmdutil.ExitCode{Code: cmdutil.ExitBatchFailed, Err: outcome}
}

// awaitBatch calls Wait within --wait, and shows the progress.
func (a *app) awaitBatch(ctx context.Context, b namedBatch, o batchWaitOptions) (batch.Status, error) {
	stop := a.ShowProgress(ctx, batchProgress(b.set, b.id))
	defer stop()
	if !o.bounded {
		return b.set.Wait(ctx, b.id)
	}
	limit := a.limitWait(max(o.wait, lastSweepTime), b.obstacle)
	lastSweep := limit.deadline.Add(-lastSweepTime)
	early, cancel := context.WithDeadline(ctx, lastSweep)
	defer cancel()
	status, err := b.set.Wait(early, b.id)
	if time.Now().Before(lastSweep) {
		return status, err
	}
	status, err = awaitWithin(ctx, limit, func(ctx context.Context) (batch.Status, error) { return b.set.Wait(ctx, b.id) })
	if errors.Is(err, errWaited) && !isBlocked(err) && b.mayBeHeld(ctx, status) {
		held := blockedf("batch %q has no pending job; if a retry was interrupted, repeat %s", b.id, b.command("retry"))
		return status, limit.expiry(held)
	}
	return status, err
}

// obstacle returns what keeps the next sweep from ending the batch.
func (b namedBatch) obstacle(ctx context.Context) error {
	status, err := b.set.Status(ctx, b.id)
	switch {
	case err != nil:
		return err
	case status.Canceled:
		return nil
	case status.Pending > 0, !status.Sealed && !status.Abandoned:
		state := batchState(status)
		pending, err := b.pending(ctx)
		if err == nil && len(pending.Queues) > 0 { // otherwise the counts alone explain the wait
			state += " and waits for " + pending.summary()
		}
		return blockedf("batch %q is %s, with %d of %d jobs pending", b.id, state, status.Pending, batchSize(status))
	}
	return nil
}

func batchSize(s batch.Status) int { return s.Pending + s.Succeeded + s.Failed }

// batchProgress is a status for ShowProgress.
func batchProgress(set *batchSet, id string) func(context.Context) string {
	var line string
	var counted time.Time
	return func(ctx context.Context) string {
		if time.Since(counted) < batchCountInterval {
			return line
		}
		status, err := set.Status(ctx, id)
		if err != nil {
			return "waiting for the cluster"
		}
		line = batchProgressLine(status)
		counted = time.Now()
		return line
	}
}

func batchProgressLine(s batch.Status) string {
	ended := s.Succeeded + s.Failed
	filled := batchBarWidth * ended / max(batchSize(s), 1)
	bar := strings.Repeat("#", filled) + strings.Repeat("-", batchBarWidth-filled)
	return fmt.Sprintf("[%s] %d/%d jobs, %d failed, %s", bar, ended, batchSize(s), s.Failed, batchState(s))
}
