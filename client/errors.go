package client

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

// Sentinel errors, for use with errors.Is. See "Outcomes" in the package documentation.
var (
	// ErrUncertain means that a write may have been applied, may be applied later, or may never be. Reads never return
	// it.
	ErrUncertain = errclass.ErrUncertain
	// ErrUnavailable means that no member was reached in time, or that the member handling the call was lost. A write
	// was not applied unless the error also matches ErrUncertain.
	ErrUnavailable = errclass.ErrUnavailable
	// ErrClosed means that the client was closed.
	ErrClosed = errclass.ErrClosed

	// ErrClusterChanged means that the cluster was re-created or restored from a snapshot, so known revisions and
	// leases are no longer valid. It ends sessions and watches, but the client remains usable. Read the state again.
	ErrClusterChanged = errclass.ErrClusterChanged

	// ErrLimit means that a limit of the client, such as its number of watches, was reached.
	ErrLimit = errors.New("client limit reached")

	// ErrNotFound means that the requested key does not exist.
	ErrNotFound = errors.New("key does not exist")
	// ErrExists means that the key to be created already exists.
	ErrExists = errors.New("key already exists")
	// ErrConflict means that another writer changed the key, or that every attempt of an Update conflicted.
	ErrConflict = errors.New("conflicting change")
	// ErrGuardFailed means that a transaction's guard was false. Nothing was applied.
	ErrGuardFailed = errors.New("transaction guard failed")

	// ErrCompacted means that the revision has been compacted. A watch returns a [*CompactedError].
	ErrCompacted = errclass.ErrCompacted
	// ErrFutureRevision means that the store has not reached the revision yet.
	ErrFutureRevision = errors.New("revision is in the future")
	// ErrKeyNotFound means that KeepValue or KeepLease was used on a key that does not exist.
	ErrKeyNotFound = errors.New("KeepValue or KeepLease used on a key that does not exist")
	// ErrEmptyKey means that a required key is empty.
	ErrEmptyKey = errors.New("key is empty")
	// ErrDuplicateKey means that a transaction writes a key twice.
	ErrDuplicateKey = errors.New("transaction writes a key twice")
	// ErrTooManyOps means that a transaction has more compares or operations than the server allows.
	ErrTooManyOps = errclass.ErrTooManyOps
	// ErrTooLarge means that the request or its response is larger than allowed. If it was the response to a write, the
	// error also matches ErrUncertain.
	ErrTooLarge = errclass.ErrTooLarge
	// ErrInvalid means that the request is invalid for another reason.
	ErrInvalid = errors.New("request is invalid")
	// ErrLeaseNotFound means that the lease never existed, has expired or was revoked.
	ErrLeaseNotFound = errclass.ErrLeaseNotFound
	// ErrLeaseExists means that a lease with that id already exists.
	ErrLeaseExists = errors.New("lease already exists")
	// ErrLeaseTTLTooLarge means that the TTL exceeds the server's maximum.
	ErrLeaseTTLTooLarge = errors.New("lease TTL is too large")
	// ErrNoLeader means that the member has no leader.
	ErrNoLeader = errclass.ErrNoLeader
	// ErrNoSpace means that the store is full and accepts only reads and deletes. etcd applies a write that crosses
	// its quota before it refuses it, so there the error can also match ErrUncertain. If only a prefix is full, errors.As
	// finds a [*QuotaError].
	ErrNoSpace = errclass.ErrNoSpace
	// ErrQuotaNotFound means that no quota is set for exactly that prefix.
	ErrQuotaNotFound = errors.New("quota does not exist")
	// ErrOverloaded means that every reachable member had too many pending requests until the call timed out.
	ErrOverloaded = errclass.ErrOverloaded
	// ErrPermissionDenied means that the user lacks a required permission.
	ErrPermissionDenied = errclass.ErrPermissionDenied
	// ErrUnauthenticated means that the credentials are missing or were rejected.
	ErrUnauthenticated = errclass.ErrUnauthenticated
	// ErrNotSupported means that the server does not implement the request, or rejects it in its current state.
	ErrNotSupported = errors.New("refused by the server")
	// ErrCorrupt means that the server has detected corruption and rejects requests.
	ErrCorrupt = errclass.ErrCorrupt

	// ErrSessionLost means that the session ended without being closed.
	ErrSessionLost = errclass.ErrSessionLost
	// ErrSessionExpired is a reason for a lost session: the trust deadline passed without an acknowledged renewal.
	ErrSessionExpired = errors.New("no renewal was acknowledged in time")
	// ErrSessionRevoked is a reason for a lost session: the server reported that the lease is gone.
	ErrSessionRevoked = errors.New("lease was revoked or expired on the server")
	// ErrSessionClosed means that the session was closed.
	ErrSessionClosed = errors.New("session is closed")
)

// Error describes a failed call to the server. errors.Is matches it against this package's sentinels and, if a context
// ended the call, against the context's error and cause.
type Error struct {
	// Op is the operation, such as "put" or "txn".
	Op string
	// Endpoint is the last member tried, or "" if none was reachable.
	Endpoint string
	// Key is set for ErrPermissionDenied: the key of the request, with its namespace, or the first key of a transaction.
	Key string
	// Uncertain is true when the request may have been executed: the error is ErrUncertain.
	Uncertain bool
	// Kind is one of this package's sentinels, or nil if none applies.
	Kind error
	// Code and Message are the gRPC status.
	Code    codes.Code
	Message string

	causes  []error // further errors to be found: those of contexts and dials
	again   bool    // another attempt is allowed, and may help
	stalled bool    // the request has reached its deadline after errclass.StallTime or more
}

// Error returns the operation, the endpoint and the failure.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Op)
	if e.Key == "\x00" { // where a range of all keys begins
		b.WriteString(" all keys")
	} else if e.Key != "" {
		fmt.Fprintf(&b, " %q", e.Key)
	}
	if e.Endpoint != "" {
		b.WriteString(" at " + e.Endpoint)
	}
	if e.Uncertain {
		b.WriteString(": " + ErrUncertain.Error())
	}
	if quota, ok := errors.AsType[*QuotaError](e); ok { // the store is not full, as Kind would say
		return fmt.Sprintf("%s: %s: %v", b.String(), e.Message, quota)
	}
	if e.Kind != nil && !strings.HasSuffix(e.Message, e.Kind.Error()) {
		b.WriteString(": " + e.Kind.Error())
	}
	for _, err := range e.causes {
		b.WriteString(": " + err.Error())
	}
	switch {
	case e.Message == "":
	case e.Endpoint != "" && strings.Contains(b.String(), e.Endpoint+": "+e.Message): // a cause lists each endpoint's reason
	case e.Kind == nil && e.Code != codes.OK:
		fmt.Fprintf(&b, ": %v: %s", e.Code, e.Message)
	default: // which says what the code does
		b.WriteString(": " + e.Message)
	}
	return b.String()
}

// Unwrap returns the matching sentinels and the causes.
func (e *Error) Unwrap() []error {
	errs := make([]error, 0, 2+len(e.causes))
	if e.Uncertain {
		errs = append(errs, ErrUncertain)
	}
	if e.Kind != nil {
		errs = append(errs, e.Kind)
	}
	return append(errs, e.causes...)
}

// Is lets Latchkey's own packages match the failures that a server tells apart only in Code and Message. The exported
// sentinels match through Unwrap.
func (e *Error) Is(target error) bool {
	switch target {
	case errclass.ErrTokenExpired:
		return errors.Is(e, ErrUnauthenticated) && conn.TokenCanBeReplaced(e.Message)
	case errclass.ErrStalled:
		return e.stalled
	case errclass.ErrUnexplained:
		return e.Kind == nil && e.Code != codes.OK && e.Code != codes.Canceled
	}
	return symptom.Matches(e.Message, target)
}

// notAdded is the error for a session or watch that the client refuses. For ErrLimit it states the limit.
func notAdded(op string, kind error, limit int, what string) *Error {
	e := &Error{Op: op, Kind: kind}
	if errors.Is(kind, ErrLimit) {
		e.Message = fmt.Sprintf("a client can have %d %s; close some or use another client", limit, what)
	}
	return e
}

// join adds a cause.
func (e *Error) join(err error) { e.causes = append(e.causes, err) }

// CompactedError ends a watch whose next events have been compacted. It matches [ErrCompacted].
type CompactedError struct {
	// Wanted is the first revision that the watch has not seen.
	Wanted Revision
	// Revision is the oldest one that the server can still serve.
	Revision Revision
}

// Error returns a message with both revisions.
func (e *CompactedError) Error() string {
	return fmt.Sprintf("watch from revision %d: compacted up to revision %d", e.Wanted, e.Revision)
}

// Is reports whether target is ErrCompacted.
func (e *CompactedError) Is(target error) bool { return target == ErrCompacted }

// SessionError is the cause with which a session's context ends.
type SessionError struct {
	ID LeaseID
	// Reason is ErrSessionExpired, ErrSessionRevoked, ErrClusterChanged, ErrSessionClosed or ErrClosed.
	Reason error
	// Renewed is when the last acknowledged renewal was sent.
	Renewed time.Time

	cause error // why renewals failed, or how the cluster changed; nil if that is not known
}

// Error returns the lease, the reason and its cause.
func (e *SessionError) Error() string {
	if e.cause != nil {
		return fmt.Sprintf("session %s: %v: %v", e.ID, e.Reason, e.cause)
	}
	return fmt.Sprintf("session %s: %v", e.ID, e.Reason)
}

// Is matches ErrSessionLost unless the session was closed, and ErrUnauthenticated if renewals failed for that reason.
// For Latchkey's own packages, it also matches the details of that failure.
func (e *SessionError) Is(target error) bool {
	_, isSymptom := target.(symptom.Error)
	if isSymptom || target == ErrUnauthenticated || target == errclass.ErrTokenExpired {
		return errors.Is(e.cause, target)
	}
	return target == ErrSessionLost && e.lost()
}

func (e *SessionError) lost() bool {
	return errors.Is(e.Reason, ErrSessionExpired) || errors.Is(e.Reason, ErrSessionRevoked) || errors.Is(e.Reason, ErrClusterChanged)
}

// Unwrap returns the reason.
func (e *SessionError) Unwrap() error { return e.Reason }

// DecodeError reports a stored value that the codec cannot decode.
type DecodeError struct {
	Key string // without the prefix
	Err error
}

// Error returns the key and the codec's error.
func (e *DecodeError) Error() string { return fmt.Sprintf("decode value of key %q: %v", e.Key, e.Err) }

// Unwrap returns the codec's error.
func (e *DecodeError) Unwrap() error { return e.Err }
