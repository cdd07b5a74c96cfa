// Package combined lets the agent enqueue the jobs of a client's concurrent calls in one request, without a stored
// idempotency key for each job. The queue stores one key for each caller instead, with the outcome of its last request.
//
// A caller numbers its requests from 1, has one in flight, and takes a new name after any error. If a request's outcome is
// in doubt, each of its jobs is enqueued again alone, under its [Job.Key]. That enqueue first settles the request: it finds
// the job's ID, or stores that the request is void, so that a late copy adds nothing.
//
// A [Bulk] request uses the same keys, one for each of its transactions. It is repeated as a whole.
//
// Package queue has no exported names for this. Its Enqueue and EnqueueBatch find the request in their context.
package combined

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	// Window is how long a caller's key is stored at least.
	Window = 10 * time.Minute
	// JobsMax limits the jobs of a request.
	JobsMax = 64

	callerBytesMax = 128
	keyPrefix      = "latchkey:"
)

// ErrOutOfTurn means that the caller's key has passed the request's number. The call has added nothing.
var ErrOutOfTurn = errors.New("request is out of turn")

// Request names a combined request.
type Request struct {
	Caller string
	Number uint64
}

// Check returns an error if the name or the number is invalid.
func (r Request) Check() error {
	switch {
	case r.Caller == "" || len(r.Caller) > callerBytesMax:
		return fmt.Errorf("caller %.32q has %d bytes; it must have 1 to %d", r.Caller, len(r.Caller), callerBytesMax)
	case strings.Contains(r.Caller, ":"):
		return fmt.Errorf("caller %q must not contain a colon", r.Caller)
	case r.Number == 0:
		return errors.New("number is 0; a caller counts its requests from 1")
	}
	return nil
}

// Job names one job of a request.
type Job struct {
	Request
	Index uint64 // from 0
}

// Key returns the job's idempotency key.
func (j Job) Key() string { return fmt.Sprintf("%s%s:%d:%d", keyPrefix, j.Caller, j.Number, j.Index) }

// ParseKey is the inverse of [Job.Key]. It reports false for any other idempotency key.
func ParseKey(key string) (Job, bool) {
	rest, ok := strings.CutPrefix(key, keyPrefix)
	if !ok {
		return Job{}, false
	}
	caller, rest, _ := strings.Cut(rest, ":")
	number, index, _ := strings.Cut(rest, ":")
	j := Job{Request: Request{Caller: caller}}
	j.Number, _ = strconv.ParseUint(number, 10, 64) // after an error, the keys differ
	j.Index, _ = strconv.ParseUint(index, 10, 64)
	if j.Check() != nil || j.Key() != key {
		return Job{}, false
	}
	return j, true
}

type (
	requestKey struct{}
	jobKey     struct{}
)

// WithRequest returns a context in which EnqueueBatch is that request. Its jobs must have no unique key. They are written
// together with the caller's key, in a transaction that concurrent calls share, or refused with [ErrOutOfTurn].
func WithRequest(ctx context.Context, r Request) context.Context {
	return context.WithValue(ctx, requestKey{}, &r)
}

// RequestOf returns the request of a context from [WithRequest], or nil.
func RequestOf(ctx context.Context) *Request {
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}

// WithRetry returns a context in which Enqueue repeats that job, with its key as a unique key for a window. If the request
// has added the job, the error is a queue.DuplicateError. If a later request has overwritten the outcome, it is [ErrOutOfTurn].
func WithRetry(ctx context.Context, j Job) context.Context {
	return context.WithValue(ctx, jobKey{}, &j)
}

// RetryOf returns the job of a context from [WithRetry], or nil.
func RetryOf(ctx context.Context) *Job {
	j, _ := ctx.Value(jobKey{}).(*Job)
	return j
}
