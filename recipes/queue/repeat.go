package queue

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
)

// Repeat stages a copy of a running job in the job's Tx, so the copy exists only if the job succeeds. It is
// [Queue.EnqueueTx] for a handler that does not know how its job was enqueued, and has the same errors.
//
// The copy has j.Value and the job's group, priority, headers, unique key, [Attempts], [Timeout] and [KeepResult]. It has no
// [TTL] and no [Window], and belongs to no batch. opts are applied last; without [Delay] or [At], the copy is due at once.
// A job forgets a key that was freed at its [Start], so opts must name that key again. Otherwise the error is [ErrOption].
func (q *Queue[T]) Repeat(j *Job[T], opts ...EnqueueOption) (ID, error) {
	opts = slices.Concat([]EnqueueOption{j.copyOptions}, opts)
	var o producer.Options
	applyOptions(&o, opts)
	if o.AtStart && o.Unique == "" && o.Windowed == "" {
		attempt.StagingFailed(j.Tx())
		return "", fmt.Errorf("repeat job %s: %w: its unique key was freed at its start, so name the key again", j.ID, ErrOption)
	}
	return q.EnqueueTx(j.Tx(), j.Value, opts...)
}

// copyOptions sets the options that a copy of the job keeps.
func (j *RawJob) copyOptions(o *enqueueOptions) {
	stored := j.state().Item
	if stored == nil { // the job is from NewJob
		return
	}
	o.Group = stored.Group
	o.Priority = stored.Lane
	o.Header = maps.Clone(stored.Header)
	o.UniqueHash = stored.Unique
	o.AtStart = stored.AtStart
	o.Attempts = stored.Attempts
	o.Timeout = time.Duration(stored.Timeout) * time.Millisecond
	o.KeepResult = time.Duration(stored.Result) * time.Second
	if _, inBatch := o.Header[layout.BatchJobHeader]; inBatch {
		delete(o.Header, layout.BatchJobHeader)
		o.KeepResult = 0 // the batch has set it, and deletes only the results of its own jobs
	}
}
