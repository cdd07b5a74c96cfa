package queue

import (
	"bytes"
	"context"
	"iter"
	"maps"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/admin"
)

// Watch yields a job as [Queue.Get] returns it: at once, and then whenever its state, due time, attempts, crashes or
// progress have changed. It can skip changes, but not the last. It is a wait.
//
// The loop ends after a finished job or a dead letter. If nothing is kept of the job, it ends with [ErrNotFound]: to learn
// the outcome, enqueue the job with [KeepResult], or call [Queue.KeepFinished]. The error is ErrNotFound also if the job
// is purged or the queue is deleted.
//
// A start shows within about a quarter of a second, and progress as soon as it is stored. Each loop holds two watches on
// the server, and makes requests only when its job changes. The loops of a client share one more watch for each shard.
func (q *core) Watch(ctx context.Context, id ID) iter.Seq2[Info, error] {
	return retry.Stream(ctx, q.store.Client, func(yield func(Info, error) bool) {
		var last admin.Job
		for j, err := range q.admin.Watch(ctx, string(id)) {
			if err != nil {
				yield(Info{}, wrapJob("watch", id, err))
				return
			}
			if !hasChanged(last, j) {
				continue
			}
			last = j
			if !yield(infoOf(j).clone(), nil) {
				return
			}
		}
	})
}

// hasChanged reports whether Watch yields a job after it has yielded last, which is zero at first.
func hasChanged(last, j admin.Job) bool {
	switch {
	case j.State != last.State, j.Due != last.Due:
		return true
	case j.Failures != last.Failures, j.Crashes != last.Crashes:
		return true
	}
	return j.Progress != nil && !bytes.Equal(j.Progress, last.Progress) // a success deletes the progress
}

// clone returns an Info that the caller may change. Those of one Watch would share their memory.
func (in Info) clone() Info {
	in.Payload = bytes.Clone(in.Payload)
	in.Header = maps.Clone(in.Header)
	in.Progress = bytes.Clone(in.Progress)
	return in
}
