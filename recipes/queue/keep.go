package queue

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// keptJobsMax limits the keys that the server sorts to trim or list the record.
const keptJobsMax = 1_000_000

// KeepFinished makes the queue keep a record of about its last jobs that have succeeded, expired, or were canceled or
// replaced, each for about age. Get and Items return them. KeepFinished(ctx, 0, 0) deletes the record and keeps none,
// which is the default. The setting is stored with the queue. It is a request.
//
// A lower age or count also applies to the jobs that are already recorded. A higher age applies only to later ones. The
// age counts in whole seconds, and a job can stay a tenth longer. Packed jobs that end together count as one job.
//
// The record gives way. It takes at most about a sixteenth of the smallest quota, and grows by at most 1/64 of that quota
// a second. Above 70 % of a quota it gets no more jobs and shrinks, and a producer that would be refused deletes it.
// The log reports each of these losses. A program that needs a job's outcome asks for it with [KeepResult].
//
// Errors include [ErrNoQueue], and [ErrOption] unless age is at least a second and jobs is 1 to 1,000,000.
func (q *core) KeepFinished(ctx context.Context, age time.Duration, jobs int) error {
	err := checkKeep(age, jobs)
	if err == nil {
		err = q.admin.Keep(ctx, schema.Keep{Seconds: int64(forever.Cap(age) / time.Second), Jobs: jobs})
	}
	return q.wrap("keep finished jobs of", err)
}

func checkKeep(age time.Duration, jobs int) error {
	const off = "or age and count must both be 0 to keep none"
	switch {
	case age == 0 && jobs == 0:
		return nil
	case age < time.Second:
		return fmt.Errorf("%w: an age of %v; it must be at least 1s, %s", ErrOption, age, off)
	case jobs < 1 || jobs > keptJobsMax:
		return fmt.Errorf("%w: a count of %d jobs; it must be 1 to %d, %s", ErrOption, jobs, keptJobsMax, off)
	}
	return nil
}
