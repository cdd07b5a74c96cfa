package recipes

import (
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/batchjobs"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// These limit what is read only to give advice.
const (
	adviceJobsMax    = 100
	adviceBatchesMax = 5
)

func batchReader(cl *client.Client) batchjobs.Reader {
	return batchjobs.Reader{Client: cl, Join: names.Join}
}

func (b namedBatch) setArg() cmdutil.Arg { return cmdutil.Arg{Text: b.name, Placeholder: "SET"} }

// command returns the command line that applies a subcommand to the batch.
func (b namedBatch) command(verb string) string {
	return b.shell.Suggest("batch "+verb, b.setArg(), cmdutil.Arg{Text: b.id, Placeholder: "ID"})
}

// recreateAdvice is the advice for an ended batch that cannot be retried.
func (b namedBatch) recreateAdvice() string {
	return b.command("delete") + " frees the ID, so that the program can create the batch again"
}

// rerunAdvice says how the failed jobs of a batch can run again.
func (b namedBatch) rerunAdvice(ctx context.Context, status batch.Status) string {
	if reason := b.whyNoRetry(ctx, status); reason != "" {
		return fmt.Sprintf("the batch cannot be retried, because %s: %s", reason, b.recreateAdvice())
	}
	if !b.allowsRetry(ctx, status) { // the batch is open
		return "when the cause is fixed, latchkey queue redrive QUEUE ID runs a dead job again, which counts only before the batch ends"
	}
	return fmt.Sprintf("when the cause is fixed, %s runs the dead jobs again; do not purge their dead letters", b.command("retry"))
}

// allowsRetry reports whether the batch has what AllowRetry keeps. After an error it reports false.
func (b namedBatch) allowsRetry(ctx context.Context, status batch.Status) bool {
	if !status.Ended.IsZero() {
		return status.Retryable
	}
	lacks, err := batchReader(b.client).OpenWithoutRetry(ctx, b.name, b.id)
	return err == nil && !lacks
}

// mayBeHeld reports whether a retry may be what keeps the batch from ending. Its status does not show the hold.
func (b namedBatch) mayBeHeld(ctx context.Context, status batch.Status) bool {
	isComplete := status.Sealed && !status.Canceled && status.Pending == 0
	return isComplete && status.Ended.IsZero() && b.allowsRetry(ctx, status)
}

// whyNoRetry returns why Retry would refuse the batch, or "". It reads only the first failures, and no dead letter.
func (b namedBatch) whyNoRetry(ctx context.Context, status batch.Status) string {
	facts := batchjobs.RetryFacts{Canceled: status.Canceled, Abandoned: status.Abandoned}
	if status.Ended.IsZero() {
		return facts.WhyNoRetry()
	}
	facts.WithoutAllowRetry = !status.Retryable
	failures, _ := collect(b.set.Failures(ctx, b.id), adviceJobsMax) // after an error, the status decides
	if i := slices.IndexFunc(failures, func(f batch.Failure) bool { return f.Reason != batch.Dead }); i >= 0 {
		f := failures[i]
		facts.Lost = &batchjobs.LostJob{Queue: f.Queue, Key: f.Key, Reason: string(f.Reason)}
	}
	return facts.WhyNoRetry()
}

// wantsAdvice reports whether a command that succeeds adds advice on a batch. A script may take any text on standard
// error for a failure. So it gets advice only if its program has chosen AllowRetry.
func (a *app) wantsAdvice(ctx context.Context, b namedBatch, status batch.Status) bool {
	_, terminal := cmdutil.TerminalOf(a.ErrOut)
	return terminal || b.allowsRetry(ctx, status)
}

// noteBatchesOf tells the user which batches have dead letters among the jobs, and what helps those batches. It takes at
// most --timeout, and leaves out a batch that it cannot read.
func (a *app) noteBatchesOf(ctx context.Context, cl *client.Client, jobs []queue.Info) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	var seen []string
	noted := false
	for _, job := range jobs {
		header := job.Header[layout.BatchJobHeader]
		if job.State != queue.Dead || header == "" || slices.Contains(seen, header) {
			continue
		}
		if len(seen) == adviceBatchesMax {
			if noted {
				a.Notef("only the first %d batches of these dead letters were checked: latchkey batch list SET shows all", len(seen))
			}
			return
		}
		seen = append(seen, header)
		if note := a.batchNote(ctx, cl, job); note != "" {
			a.Notef("%s", note)
			noted = true
		}
	}
}

// batchNote returns the advice for the batch of a dead letter, or "". An open batch needs none: it waits for a redriven job.
func (a *app) batchNote(ctx context.Context, cl *client.Client, letter queue.Info) string {
	of, found, err := batchReader(cl).Of(ctx, letter.Header)
	if err != nil || !found {
		return ""
	}
	set, err := batch.OpenExisting(ctx, cl, of.Set)
	if err != nil {
		return ""
	}
	b := a.nameBatch(cl, set, of.Set, of.ID)
	status, err := set.Status(ctx, of.ID)
	if err != nil || !endedWithoutSuccess(status) || !a.wantsAdvice(ctx, b, status) {
		return ""
	}
	return fmt.Sprintf("batch %q of set %q has ended, so OnSuccess does not follow a redrive; %s", b.id, b.name, b.rerunAdvice(ctx, status))
}
