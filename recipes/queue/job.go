package queue

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/shard"
)

// RawJob is one run of a job, as middleware sees it: with its value as bytes. It
// belongs to the handler that it was given to.
type RawJob struct {
	ID      ID
	Payload []byte
	// Attempt counts the runs of the job, this one included: 1 for the first.
	Attempt int
	// Crashes is how many workers have died with it.
	Crashes  int
	Enqueued time.Time
	Group    string
	Priority int
	Header   map[string]string
	// LastError is what the last run that failed has said.
	LastError string

	run *jobRun // nil if no worker has made the job; the fields below stand in for it

	memoryTx     *client.Tx
	memoryResult json.RawMessage
}

// Job is one run of a job.
type Job[T any] struct {
	Value T
	*RawJob
}

// Handler does a job. The job is done, and deleted, when it returns nil. After an
// error it is tried again later, see WithBackoff, [Retry], [Snooze] and [Discard];
// a panic or runtime.Goexit is an error. ctx ends with a cause when the job must not go on:
// [ErrClaimLost], [ErrCancelled], [ErrTimeout], or that the worker's time to drain is
// over. A handler that has not returned a second later keeps its slot, but its job is
// settled without it and its result is ignored.
type Handler[T any] func(ctx context.Context, j *Job[T]) error

// RawHandler is a handler of jobs of any type.
type RawHandler func(ctx context.Context, j *RawJob) error

// Middleware wraps handlers, for what is the same for all jobs.
type Middleware func(next RawHandler) RawHandler

// Tx returns the job's transaction: what it reads are conditions, and what it
// writes is executed together with the end of the job, once, when the handler
// returns nil; in no other case is anything of it executed. A condition that does
// not hold makes the handler run again, with a new transaction, without that
// counting as an attempt. Jobs for this or other queues can be staged in it, see
// [Queue.EnqueueTx].
//
// Keys are in the namespace of the client that the queue was opened with. A job that
// no worker has made has a transaction in memory, see [NewJob].
func (j *RawJob) Tx() *client.Tx {
	switch {
	case j == nil:
		return client.NewMemoryTx()
	case j.run == nil:
		if j.memoryTx == nil {
			j.memoryTx = client.NewMemoryTx()
		}
		return j.memoryTx
	}
	r := j.run
	if r.tx == nil {
		own := request{payload: j.Payload, opts: enqueueOptions{header: j.Header}}
		r.tx = r.worker.q.root.Begin(space.Replacing(r.ctx, own.size()))
	}
	return r.tx
}

// SetResult sets what Wait returns for the job, as JSON, if it was enqueued with
// KeepResult. It is written together with the end of the job. More than 1 MiB is
// [ErrTooLarge].
func (j *RawJob) SetResult(v any) error {
	if j == nil {
		j = &RawJob{}
	}
	b, err := json.Marshal(v)
	if err == nil && len(b) > resultBytesMax {
		err = tooLarge("the result", len(b), resultBytesMax, "bytes")
	}
	switch {
	case err != nil:
		return fmt.Errorf("result of job %s: %w", j.ID, err)
	case j.run == nil:
		j.memoryResult = b
	default:
		j.run.result = b
	}
	return nil
}

// Result returns what SetResult has set in this run, or nil.
func (j *RawJob) Result() json.RawMessage {
	switch {
	case j == nil:
		return nil
	case j.run == nil:
		return j.memoryResult
	}
	return j.run.result
}

// Queue returns the name of the queue that the job is from, or "" if no worker has
// made the job.
func (j *RawJob) Queue() string {
	if j == nil || j.run == nil {
		return ""
	}
	return j.run.worker.q.name
}

// NewJob returns the first run of a job, to call a handler with in a unit test. It needs
// no server: Tx is a [client.NewMemoryTx], in which the test can put keys before the
// call and get them afterwards, and Result returns what the handler has set.
func NewJob[T any](v T) *Job[T] {
	return &Job[T]{Value: v, RawJob: &RawJob{ID: "test", Attempt: 1, Enqueued: time.Now()}}
}

// jobRun is a run of a job that is under way. Its fields belong to its goroutine,
// those of the loop are said to.
type jobRun struct {
	worker    *worker
	shard     *shard.Shard
	job       shard.Job // for the loop
	item      *shard.Item
	ctx       context.Context
	cancel    context.CancelCauseFunc
	began     time.Time
	span      report.Span
	raw       *RawJob
	tx        *client.Tx
	result    []byte
	over      chan struct{} // closed by the loop when the end is in the store, or the claim lost
	lost      bool          // of the loop, readable once over is closed
	state     atomic.Int32  // inWorker, inHandler or abandoned
	cancelled time.Time     // of the loop: when it first saw that ctx has ended
	delivered atomic.Bool   // it has reached the caller of Jobs or Receive
	pulled    chan<- error  // takes what came of a delivery's end
}

func newRun(w *worker, s *shard.Shard, j shard.Job) *jobRun {
	it := j.Item()
	r := &jobRun{worker: w, shard: s, job: j, item: it, over: make(chan struct{}), began: time.Now()}
	r.ctx, r.cancel = context.WithCancelCause(w.jobsCtx)
	r.raw = &RawJob{
		ID: ID(it.Job), Payload: it.Payload, Attempt: it.Failures + it.Crashes + 1, Crashes: it.Crashes,
		Enqueued: time.UnixMilli(it.Enqueued), Group: it.Group, Priority: it.Lane, Header: it.Header,
		LastError: it.LastError, run: r,
	}
	return r
}
