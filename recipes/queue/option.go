package queue

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	defaultMaxCrashes = 5
	backoffMin        = time.Second
	backoffMax        = 10 * time.Minute
)

// Option is an option of Open.
type Option func(*options)

type options struct {
	shards      int // 0: what the queue has, or the default
	lanes       int
	codec       any
	session     *client.Session
	maxAttempts *int // nil if it is not set
	maxCrashes  int
	backoff     func(attempt int) time.Duration
	maxLength   int
	deadAge     time.Duration
	deadCount   int
	timeout     time.Duration
	kubernetes  bool
	outgoing    []EnqueueMiddleware
	mustExist   bool
	log         *slog.Logger
}

// WithShards sets the number of shards of a new queue, from 1 to 1024. Default 32. That many workers can claim at once.
// Order is kept within a shard, so a queue with one shard is first in, first out. It does not change an existing queue;
// see [Queue.Reshard].
func WithShards(n int) Option { return func(o *options) { o.shards = n } }

// WithPriorities sets how many priorities a new queue has, 1 to 8. Default 1. Jobs
// of priority 0 go first.
// The number is fixed when the queue is created: Open with another number returns [ErrMismatch].
func WithPriorities(n int) Option { return func(o *options) { o.lanes = n } }

// WithCodec sets how values are encoded. Default: JSON.
func WithCodec[T any](c client.Codec[T]) Option { return func(o *options) { o.codec = c } }

// WithSession makes workers and producers use s instead of the client's default session. Run returns when s is lost.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithMaxAttempts sets the number of failed attempts after which a job becomes a dead letter. The later jobs of its
// [Group] then run without it. [Attempts] overrides the limit for a job.
//
// Default: no limit for a job in a Group, and 20 for other jobs.
func WithMaxAttempts(n int) Option { return func(o *options) { o.maxAttempts = &n } }

// WithMaxCrashes sets the number of worker crashes after which a job becomes a dead letter. Default 5. The first crash
// only makes a job a suspect, so 1 acts as 2.
//
// When a worker dies, each job that it had claimed counts a crash, even if it had not started. For a suspect, only
// crashes during its runs count. Suspects start up to 10 s apart, and one that is a single crash from the limit runs
// beside no other suspect of the queue. It does run beside new jobs, and beside other queues in its process. So a long
// job can become a dead letter because several other jobs crash workers, or because its workers are killed repeatedly.
//
// A worker that has lost its session looks crashed, so each of its jobs records a crash. Joining again removes that
// record, though a job that is then delayed for more than ten minutes may keep it.
func WithMaxCrashes(n int) Option { return func(o *options) { o.maxCrashes = n } }

// WithBackoff sets how long a job waits after its n-th failed attempt, from 1.
// Default, also for nil: [Backoff]. If f panics, that is logged, and the job waits for up to 10 s,
// longer after each failure.
//
// For a job without a limit of attempts, n stops at 20, so a doubling cannot overflow. From the 20th failure on, the job
// waits at least 1 ms for each failure so far, up to 1 s. That also applies to [Retry].
func WithBackoff(f func(attempt int) time.Duration) Option {
	if f == nil {
		f = Backoff
	}
	return func(o *options) { o.backoff = f }
}

// WithMaxLength limits the number of jobs in the queue. At the limit Enqueue returns [ErrFull], or waits with
// [WaitForRoom]; a Producer and Cron always wait, and EnqueueTx and Redrive never. Each client counts separately, so
// together they can exceed the limit by what they add in a second, and by what running handlers have staged. Jobs that
// a Producer has packed into one key all count until the last of them has ended. A job can always replace itself by
// one other; see [Queue.EnqueueTx]. Default: no limit.
//
// If the queue has packed jobs and more than n/64 keys, counting reads the keys of all jobs that were not delayed. A
// client that enqueues does so at least once a second, and for each refusal.
func WithMaxLength(n int) Option { return func(o *options) { o.maxLength = n } }

// WithDeadMaxAge makes workers delete dead letters that have been dead for longer than d. If a letter has no time of
// death, its age counts from when it was enqueued. Default: no limit.
func WithDeadMaxAge(d time.Duration) Option { return func(o *options) { o.deadAge = d } }

// WithDeadMaxCount makes workers delete the oldest dead letters while there are more than n. Run and Jobs enforce both
// limits, and so does a Receive that has added a letter. Default: no limit.
func WithDeadMaxCount(n int) Option { return func(o *options) { o.deadCount = n } }

// AllowKubernetes allows a queue in a cluster that stores Kubernetes objects. A queue writes heavily, and a full store
// stops Kubernetes.
func AllowKubernetes() Option { return func(o *options) { o.kubernetes = true } }

// MustExist makes Open return [ErrNoQueue] instead of creating the queue, for tools that manage existing queues. It
// does not need AllowKubernetes.
func MustExist() Option { return func(o *options) { o.mustExist = true } }

// WithLogger sets the logger for workers' reports, such as panics, lost claims and failed requests. Default: the
// client's logger.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.log = l } }

func newOptions(opts []Option) (options, error) {
	o := options{maxCrashes: defaultMaxCrashes, backoff: Backoff, log: slog.New(slog.DiscardHandler)}
	for _, opt := range opts {
		opt(&o)
	}
	switch {
	case o.timeout < 0:
		return o, fmt.Errorf("%w: timeout %v is negative", ErrOption, o.timeout)
	case o.shards < 0 || o.shards > store.ShardsMax:
		return o, fmt.Errorf("%w: %d shards; must be 1 to %d", ErrOption, o.shards, store.ShardsMax)
	case o.lanes < 0 || o.lanes > store.LanesMax:
		return o, fmt.Errorf("%w: %d priorities; must be 1 to %d", ErrOption, o.lanes, store.LanesMax)
	case o.deadAge < 0 || o.deadCount < 0:
		return o, fmt.Errorf("%w: dead letters' age %v and count %d must not be negative", ErrOption, o.deadAge, o.deadCount)
	case o.maxAttempts != nil && *o.maxAttempts < 1:
		return o, fmt.Errorf("%w: max attempts %d must be at least 1", ErrOption, *o.maxAttempts)
	case o.maxCrashes < 1 || o.maxLength < 0:
		return o, fmt.Errorf("%w: max crashes %d must be at least 1, and max length %d at least 0", ErrOption, o.maxCrashes, o.maxLength)
	}
	return o, nil
}

// Backoff is the default wait after a failed attempt. It starts at one second, doubles up to ten minutes, and is
// shortened by a random amount of up to a quarter.
func Backoff(attempt int) time.Duration {
	d := backoffMax
	if attempt = max(1, attempt); attempt < 20 {
		d = min(backoffMax, backoffMin<<(attempt-1))
	}
	return d - rand.N(d/4)
}
