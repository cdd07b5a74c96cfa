// Package errclass classifies errors by what a caller can do next. The client, the recipes, the agent and the commands
// all decide by it whether to try again.
//
// A class says nothing about the outcome of a write: an error of any class can also be client.ErrUncertain.
package errclass

import (
	"context"
	"errors"
	"time"
)

// Class is one class of errors, or a union of several.
type Class uint8

// An error has exactly one of these classes.
const (
	// Outage means that no member has responded, or could serve the request. An idempotent request can be repeated as it is.
	Outage Class = 1 << iota
	// Stale means that a session, a lease, a token or a revision is no longer valid, or that a member has failed the request
	// for a reason of its own. The caller can start over: get a session, and read again.
	Stale
	// Full means that the store or a prefix is full. The same write fails until space is freed.
	Full
	// Replaced means that the cluster was re-created or restored. The caller must first forget all that it has read.
	Replaced
	// TimedOut means that the caller's deadline has passed, and that nothing else is known to be wrong.
	TimedOut
	// Denied means that the credentials are wrong, or lack a permission.
	Denied
	// Permanent is every other error. It needs another program, configuration or input.
	Permanent
)

const (
	// Transient errors end by themselves, or when operators repair the cluster.
	Transient = Outage | Stale | Full | Replaced
	// Retryable errors are those after which a caller with more time can try again.
	Retryable = Transient | TimedOut
)

// The errors that decide a class. Package client exports and documents them.
var (
	ErrClosed           = errors.New("client is closed")
	ErrTooLarge         = errors.New("request is too large")
	ErrTooManyOps       = errors.New("transaction has too many operations")
	ErrPermissionDenied = errors.New("permission denied")
	ErrUnauthenticated  = errors.New("not authenticated")
	ErrClusterChanged   = errors.New("cluster was re-created or restored")
	ErrNoSpace          = errors.New("store is full")
	ErrUnavailable      = errors.New("unavailable")
	ErrNoLeader         = errors.New("member has no leader")
	ErrOverloaded       = errors.New("server is overloaded")
	ErrUncertain        = errors.New("outcome is uncertain")
	ErrSessionLost      = errors.New("session is lost")
	ErrLeaseNotFound    = errors.New("lease does not exist")
	ErrCompacted        = errors.New("revision has been compacted")
	ErrCorrupt          = errors.New("cluster is corrupt")
)

// The client's errors also match these, which it does not export.
var (
	// ErrTokenExpired is an ErrUnauthenticated that a new token can cure.
	ErrTokenExpired = errors.New("token has expired, or could not be obtained")
	// ErrUnexplained is a failure for which the server, or a proxy in front of it, gave no known reason.
	ErrUnexplained = errors.New("request has failed for an unknown reason")
	// ErrStalled is a timeout after the caller's own request has not been served for [StallTime]. Members may have served others.
	ErrStalled = errors.New("request was not served in time")
)

// StallTime separates a request that the cluster has failed to serve from one that happened to be in flight at a deadline.
const StallTime = 2 * time.Second

// BlockedError is the error of a wait that has ended while another caller was in its way. By is not in its text, because it
// may be out of date. A timeout shows it unless the cluster is unavailable.
type BlockedError struct {
	Err error
	By  string // a clause, such as: the lock is held by "a"
}

func (e *BlockedError) Error() string { return e.Err.Error() }
func (e *BlockedError) Unwrap() error { return e.Err }

// Of returns the class of err, or zero if err is nil. An error can match several sentinels, such as those of an uncertain
// write and of a closed client. The first case that applies decides.
func Of(err error) Class {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case err == nil:
		return 0
	case is(ErrPermissionDenied), is(ErrUnauthenticated) && !is(ErrTokenExpired):
		return Denied
	case is(ErrClosed), is(ErrTooLarge):
		return Permanent
	case is(ErrClusterChanged):
		return Replaced
	case is(ErrNoSpace):
		return Full
	case is(ErrUnavailable), is(ErrNoLeader), is(ErrOverloaded), is(ErrUncertain):
		return Outage
	case is(ErrSessionLost), is(ErrLeaseNotFound), is(ErrTokenExpired), is(ErrCompacted), is(ErrCorrupt), is(ErrUnexplained):
		return Stale
	case is(context.DeadlineExceeded):
		return TimedOut
	}
	return Permanent
}

// IsRefusal reports whether the store has refused a write for what it contains. It may accept a part of that write.
func IsRefusal(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return is(ErrNoSpace) || is(ErrTooManyOps) || is(ErrTooLarge) || is(ErrLeaseNotFound) || is(ErrPermissionDenied)
}

// Has reports whether err is in c. It is false for nil.
func (c Class) Has(err error) bool { return c&Of(err) != 0 }
