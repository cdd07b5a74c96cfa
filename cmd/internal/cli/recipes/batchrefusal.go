package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// explainDenial names the permissions that batch retry and batch delete need, if err is the lack of one.
func explainDenial(set string, err error) error {
	if !errors.Is(err, client.ErrPermissionDenied) {
		return err
	}
	return fmt.Errorf("%w: the user needs %q, %q and the queues of the jobs (latchkey role grant-permission ROLE readwrite PREFIX --prefix)",
		err, layout.BatchPrefix(names.Join(set)), layout.QueuePrefix(batch.FollowUpQueue(set)))
}

// explainRefusal adds what to type next to ErrBusy and ErrNotRetryable.
func (b namedBatch) explainRefusal(ctx context.Context, refusal error) error {
	busy := errors.Is(refusal, batch.ErrBusy)
	if !busy && !errors.Is(refusal, batch.ErrNotRetryable) {
		return refusal
	}
	status, err := b.set.Status(ctx, b.id)
	var advice string
	switch {
	case err != nil:
		advice = b.command("status") + " shows the batch"
	case status.Ended.IsZero() && busy:
		advice = b.openAdvice(ctx, status)
	case status.Ended.IsZero():
		advice = b.redriveAdvice(status)
	case busy:
		advice = b.followUpAdvice(ctx)
	default:
		advice = b.command("delete") + " frees the ID"
	}
	return fmt.Errorf("%w: %s", refusal, advice)
}

// openAdvice says how an open batch comes to its end.
func (b namedBatch) openAdvice(ctx context.Context, status batch.Status) string {
	switch {
	case status.Canceled:
		return b.command("wait") + " waits for its end"
	case !status.Sealed && !status.Abandoned:
		return "if the producer has stopped, repeat its Create or Start, or give up with " + b.command("cancel")
	case b.mayBeHeld(ctx, status):
		return fmt.Sprintf("%s waits; if a retry was interrupted, %s finishes it", b.command("wait"), b.command("retry"))
	}
	return fmt.Sprintf("%s waits, and %s cancels", b.command("wait"), b.command("cancel"))
}

// redriveAdvice is the advice for an open batch that cannot be retried.
func (b namedBatch) redriveAdvice(status batch.Status) string {
	if status.Canceled || status.Abandoned {
		return fmt.Sprintf("%s waits for its end, and %s then frees the ID", b.command("wait"), b.command("delete"))
	}
	return b.command("failures") + " lists them, and latchkey queue redrive QUEUE ID redrives one"
}

// followUpAdvice says how the follow-up of an ended batch leaves its queue.
func (b namedBatch) followUpAdvice(ctx context.Context) string {
	job, err := b.set.FollowUpJob(ctx, b.id)
	if err != nil {
		return "repeat the command"
	}
	args := []cmdutil.Arg{{Text: batch.FollowUpQueue(b.name), Placeholder: "SET.done"}, {Text: string(job.ID), Placeholder: "JOB"}}
	cancel := b.shell.Suggest("queue cancel", args...)
	if job.State == queue.Dead {
		return fmt.Sprintf("%s runs it again, and %s drops it; then repeat the command", b.shell.Suggest("queue redrive", args...), cancel)
	}
	return fmt.Sprintf("the program that calls Run runs it, and %s drops it; then repeat the command", cancel)
}
