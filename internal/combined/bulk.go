package combined

import (
	"context"
	"errors"
	"strconv"
)

// BulkJobsMax limits the jobs of a bulk request.
const BulkJobsMax = 2048

// ErrOtherJobs means that the key of a bulk request was used with other jobs.
var ErrOtherJobs = errors.New("the key was used with other jobs")

// Bulk is a request whose jobs need not fit into one transaction.
type Bulk struct {
	// Key makes the request safe to repeat for a [Window]. Without one, nothing is stored but the jobs.
	Key string
}

// RequestAt names the transaction that begins with a job, counted from 0. Each is the only request of a caller of its own,
// whose name has a colon and so differs from those of clients.
func (b Bulk) RequestAt(job int) Request {
	return Request{Caller: strconv.Itoa(job) + ":" + b.Key, Number: 1}
}

// PartialError is the error of a bulk request whose leading jobs are known to be added.
type PartialError struct {
	IDs []string
	Err error
}

func (e *PartialError) Error() string { return e.Err.Error() }
func (e *PartialError) Unwrap() error { return e.Err }

type bulkKey struct{}

// WithBulk returns a context in which EnqueueBatch is that request. Its jobs must have no unique key. They are packed where
// possible, and written in order, in as few transactions as they fit into. Errors include [ErrOtherJobs] and [PartialError].
func WithBulk(ctx context.Context, b Bulk) context.Context {
	return context.WithValue(ctx, bulkKey{}, &b)
}

// BulkOf returns the request of a context from [WithBulk], or nil.
func BulkOf(ctx context.Context) *Bulk {
	b, _ := ctx.Value(bulkKey{}).(*Bulk)
	return b
}
