package queue

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/admin"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/worker"
)

// Sentinel errors, for use with errors.Is.
var (
	// ErrClaimLost means that this worker's session ended and the job is no longer its own. It is the cause of the
	// job's context, and the error of a call that tried to finish the job; that call had no effect, unless the
	// error also matches client.ErrUncertain.
	// It and pubsub.ErrLost match each other.
	ErrClaimLost = worker.ErrClaimLost
	// ErrCancelled is the cause of a job's context after Cancel or Bury.
	ErrCancelled = worker.ErrCancelled
	// ErrTimeout is the cause of a job's context when its handler has taken longer than [WithTimeout] or [Timeout]
	// allows.
	ErrTimeout = worker.ErrTimeout
	// ErrNotStarted is for a handler to return, or for [Delivery.Finish], if the program will not begin the job, for example
	// because it is about to exit. The job returns to its place at once, without a failed attempt, and takes back a unique
	// key that lasts until its [Start].
	ErrNotStarted = worker.ErrNotStarted
	// ErrDuplicate means that another job holds the unique key. A [*DuplicateError] names it.
	ErrDuplicate = producer.ErrDuplicate
	// ErrFull means that the queue has reached WithMaxLength.
	ErrFull = producer.ErrFull
	// ErrName means that the name is not valid for a queue. The error states the rule.
	ErrName = errors.New("invalid queue name")
	// ErrKubernetes means that the cluster stores Kubernetes objects, which a queue could crowd out. See
	// AllowKubernetes.
	ErrKubernetes = errors.New("cluster stores Kubernetes objects; see AllowKubernetes")
	// ErrMismatch means that the queue exists with other settings, or in a format that this version does not support.
	// It also refuses the queue's first [Tenant] while a worker of a release without tenants runs.
	ErrMismatch = store.ErrMismatch
	// ErrNoQueue means that the queue was deleted, or does not exist and MustExist was given.
	ErrNoQueue = store.ErrNoQueue
	// ErrNotFound means that the job is not in the queue. From Get, GetUnique and Watch, it also means that nothing is
	// kept of the job.
	ErrNotFound = store.ErrNotFound
	// ErrTooLarge means that a job, a batch or a result is over its limit. The error states both.
	ErrTooLarge = store.ErrTooLarge
	// ErrOption means that an option has an invalid value.
	ErrOption = store.ErrOption
	// ErrClaimed means that a worker has claimed the job, so it cannot be rescheduled.
	ErrClaimed = admin.ErrClaimed
	// ErrInUse means that the queue has workers, so it cannot be deleted.
	ErrInUse = errors.New("queue has workers")
	// ErrDead means that the job is a dead letter.
	ErrDead = admin.ErrDead
	// ErrClosed means that the producer or delivery was closed.
	ErrClosed = store.ErrClosed
)

// DuplicateError names the jobs that hold unique keys. It matches [ErrDuplicate].
type DuplicateError struct {
	// Jobs has, for each job of the call that has a unique key, the job that holds
	// it, or an empty ID. All are empty if one batch has the same key twice.
	Jobs []ID
}

// Error names the jobs.
func (e *DuplicateError) Error() string {
	var ids []string
	for _, id := range e.Jobs {
		if id != "" {
			ids = append(ids, string(id))
		}
	}
	if len(ids) == 0 {
		return ErrDuplicate.Error()
	}
	return fmt.Sprintf("%v: held by job %s", ErrDuplicate, strings.Join(ids, ", "))
}

// Is reports whether target is ErrDuplicate.
func (e *DuplicateError) Is(target error) bool { return target == ErrDuplicate }

// Retry returns an error that makes the job run again after the given delay. It counts as a failed attempt.
// Retry, [Discard] and [Snooze] are the same as those of package pubsub.
func Retry(err error, after time.Duration) error { return attempt.Retry(err, after) }

// Discard returns an error that makes the job a dead letter at once, for failures that a retry cannot fix.
func Discard(err error) error { return attempt.Discard(err) }

// Snooze returns an error that makes the job run again after d, without counting a failed attempt.
func Snooze(d time.Duration) error { return attempt.Snooze(d) }

// Directive says which of [Discard], [Retry] and [Snooze] has made a handler's error.
type Directive struct {
	Discard, Retry, Snooze bool          // at most one is true
	Delay                  time.Duration // as passed to Retry or Snooze
}

// DirectiveOf returns the outermost directive in err, for a handler's unit test or a middleware. It returns the zero
// Directive for nil and for any other error.
func DirectiveOf(err error) Directive { return Directive(attempt.DirectiveOf(err)) }

// wrap adds what was being done.
func (q *core) wrap(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s queue %q: %w", what, q.name, err)
	}
	return nil
}

// wrapJob adds what was being done to a job.
func wrapJob(what string, id ID, err error) error {
	if err != nil {
		return fmt.Errorf("%s job %s: %w", what, id, err)
	}
	return nil
}
