package admission

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	raiseAdvice = "raise --response-memory-bytes"
	pagesAdvice = "read it in pages (limit) or with RangeStream, or " + raiseAdvice
)

// The refusals at a limit. They begin with etcd's text, by which clients know that nothing was done and that they
// may try again. A stream's is Unavailable, because etcd's client gives up a watch for any other code.
var (
	errCallsFull         = Overloaded(codes.ResourceExhausted, "calls in flight hold the member's memory: send fewer at once, or "+raiseAdvice)
	errResponsesFull     = Overloaded(codes.ResourceExhausted, "no memory for the response: try again, "+pagesAdvice)
	errWorkFull          = Overloaded(codes.ResourceExhausted, "earlier writes and range reads are not done: send fewer at once")
	errStreamsFull       = Overloaded(codes.Unavailable, "open streams hold the member's memory: close some, or "+raiseAdvice)
	errAnonymousFull     = Overloaded(codes.Unavailable, "too many streams without a login are open")
	errWatchesFull       = Overloaded(codes.ResourceExhausted, "too many watches: cancel some, or raise --max-watches")
	errStreamWatchesFull = Overloaded(codes.ResourceExhausted, "too many watches on one stream: cancel some, or raise --max-watches-per-stream")
)

// The errors of stalled clients.
var (
	errUnread  = Overloaded(codes.Unavailable, "the stream was ended because its client does not read it")
	errStalled = Overloaded(codes.Unavailable, "the connection was closed because its client does not finish requests or read responses")
)

// Overloaded returns a refusal that begins with etcd's text for too many requests.
func Overloaded(code codes.Code, reason string) error {
	return status.Error(code, rpctypes.ErrTooManyRequests.Error()+": "+reason)
}

// errTooManyLeases has a text of its own, because etcd has no such limit.
var errTooManyLeases = status.Error(codes.ResourceExhausted, "latchkey: too many leases: revoke some, or raise --max-leases")

// ErrResponseDropped is the status of an applied write whose response does not fit. Its code is not ResourceExhausted,
// which tells a client that nothing was written.
var ErrResponseDropped = status.Error(codes.Unknown, "latchkey: the write was applied, but the member's response memory has no room for its response")

// contextStatus returns etcd's status for the error of a context that has ended.
func contextStatus(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return rpctypes.ErrGRPCDeadlineExceeded
	}
	return rpctypes.ErrGRPCCanceled
}
