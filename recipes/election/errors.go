package election

import (
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// Sentinel errors, for use with errors.Is.
var (
	// ErrNoLeader means that the election has no leader.
	ErrNoLeader = errors.New("election has no leader")
	// ErrNotLeader is the result of IsLeader in a process that does not lead.
	ErrNotLeader = errors.New("not the leader")
	// ErrNoCandidate means that no other candidate has the ID, or that a requested handover has not made that candidate lead.
	ErrNoCandidate = errors.New("candidate not found")
	// ErrUnheard means that the leader is an etcd client, which does not support step-down requests.
	ErrUnheard = errors.New("leader does not support step-down requests")
	// ErrLost means that the leadership, or the position in the queue, was lost. A [*LostError] has the reason.
	ErrLost = errors.New("leadership is lost")
	// ErrDeleted is a reason for a loss: the key was deleted by hand, by a candidate with the same identity, or with
	// its lease.
	ErrDeleted = leasedkey.ErrDeleted
	// ErrDetached is a reason for a loss: another write detached the key from its lease.
	ErrDetached = leasedkey.ErrDetached
	// ErrResigned is the cause of a handle's context after Resign and HandOver.
	ErrResigned = errors.New("leader resigned")
	// ErrStop ends Run when Run's function returns it.
	ErrStop = errors.New("stop campaigning")
	// ErrWouldDeadlock means that Campaign or Run was given the context of a current leadership of the same election.
	ErrWouldDeadlock = errors.New("deadlock: the caller already leads")
	// ErrConflict means that another recipe's key, or data, is stored under the name. A [*ConflictError] identifies it.
	ErrConflict = errors.New("name is used by another recipe")
	// ErrName means that the name is invalid. See "Names and keys" in the package documentation.
	ErrName = errors.New("invalid election name")

	// Why a leader is asked to step down: the Kind of a [*StepDown].

	// ErrAsked means that RequestStepDown or RequestHandOver was called.
	ErrAsked = errors.New("leader was asked to step down")
	// ErrPreempted means that a candidate with a higher priority and WithPreempt has joined.
	ErrPreempted = errors.New("leader is preempted by a candidate of higher priority")
	// ErrUnhealthy means that the health check has failed.
	ErrUnhealthy = errors.New("candidate is not healthy")
)

// LostError reports how a leadership, or a position in the queue, was lost. It matches [ErrLost] and its Reason.
type LostError struct {
	Name string
	Term fence.Token // zero if the loss came before the key was created
	// Reason is ErrDeleted, ErrDetached, or the end of the session:
	// client.ErrSessionLost with its reason, or client.ErrSessionClosed. In the
	// error of a guarded transaction it may be ErrResigned.
	Reason error
	// At is when this process learned of the loss. It is zero in the error of a guarded transaction.
	At time.Time
}

// Error returns the election and the reason.
func (e *LostError) Error() string {
	return fmt.Sprintf("leadership of %q (term %d) is lost: %v", e.Name, e.Term, e.Reason)
}

// Is reports whether target is ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Unwrap returns the reason.
func (e *LostError) Unwrap() error { return e.Reason }

// ConflictError names the other recipe. It matches [ErrConflict].
type ConflictError struct {
	Name   string
	Key    string // the conflicting key
	Recipe string // "read-write lock", "semaphore", "barrier", "latch", or "unknown"
}

// Error returns the key and the recipe.
func (e *ConflictError) Error() string {
	if e.Recipe == layout.Unknown {
		return fmt.Sprintf("election %q: key %q below its name holds data or belongs to an unknown recipe; use another name", e.Name, e.Key)
	}
	return fmt.Sprintf("election %q: key %s belongs to another recipe: %s", e.Name, e.Key, e.Recipe)
}

// Is reports whether target is ErrConflict.
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

// StepDown is a request that a leader resign. It is an error that matches its Kind, so it can be the cause of the
// context in [Election.Run].
type StepDown struct {
	// Kind is ErrAsked, ErrPreempted or ErrUnhealthy.
	Kind error
	// Reason is the text of the request, the ID of the preempting candidate, or the health check's error.
	Reason string
	// To is the ID of the candidate to hand over to, or "" for the next one.
	To string
}

// Error returns the kind and the reason.
func (s *StepDown) Error() string {
	if s.Reason == "" {
		return s.Kind.Error()
	}
	return s.Kind.Error() + ": " + s.Reason
}

// Unwrap returns the kind.
func (s *StepDown) Unwrap() error { return s.Kind }
