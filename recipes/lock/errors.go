package lock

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
	// ErrHeld means that TryAcquire found the lock held. A [*HeldError] names the holder.
	ErrHeld = errors.New("lock is held")
	// ErrLost means that the lock, or the position in its queue, was lost. A [*LostError] has the reason.
	ErrLost = errors.New("lock is lost")
	// ErrDeleted is a reason for a loss: the key was deleted, by hand or with its lease.
	ErrDeleted = leasedkey.ErrDeleted
	// ErrDetached is a reason for a loss: another write detached the key from its lease.
	ErrDetached = leasedkey.ErrDetached
	// ErrBroken is a reason for a loss: Break was called.
	ErrBroken = errors.New("lock was broken")
	// ErrNotHeld means that the lock has no holder, or no contender with that token.
	ErrNotHeld = errors.New("lock is not held")
	// ErrUnreachable means that the holder is an etcd client, which does not support release requests.
	ErrUnreachable = errors.New("holder does not support release requests")
	// ErrReleased is the cause of a handle's context after Release.
	ErrReleased = errors.New("lock was released")
	// ErrConflict means that another recipe's key, or data, is stored under the name. A [*ConflictError] identifies it.
	ErrConflict = errors.New("name is used by another recipe")
	// ErrName means that the name is invalid. See "Names and keys" in the package documentation.
	ErrName = errors.New("invalid lock name")
	// ErrOption means that this kind of lock does not support an option.
	ErrOption = errors.New("unsupported option")

	// ErrSkipped means that a lock from [Lock.OncePer] has had its run in this period. A [*SkippedError] describes that run.
	ErrSkipped = errors.New("already ran in this period")
	// ErrPeriod means that the period given to [Lock.OncePer] is out of range.
	ErrPeriod = errors.New("invalid period")

	// ErrWouldDeadlock means that the caller would wait for a lock that its own context holds.
	ErrWouldDeadlock = errors.New("deadlock: the caller already holds the lock")
	// ErrMode means that the lock is not held in the mode that the call requires.
	ErrMode = errors.New("lock is held in another mode")
	// ErrDowngraded is the cause of a writer's context after Downgrade.
	ErrDowngraded = errors.New("lock was downgraded")

	// ErrPermits means that a number of permits, or a limit, is out of range.
	ErrPermits = errors.New("invalid number of permits")
	// ErrLimitConflict means that the semaphore is in use with a different limit (see [*LimitError]), or that the
	// stored limit does not decode (see [*client.DecodeError]).
	ErrLimitConflict = errors.New("semaphore has a different limit")
)

// LostError reports how a lock was lost. It matches [ErrLost] and its Reason.
type LostError struct {
	Name  string
	Token fence.Token // zero if the loss came before the key was created
	// Reason is ErrDeleted, ErrDetached, ErrBroken, or the end of the session:
	// client.ErrSessionLost with its reason, or client.ErrSessionClosed.
	Reason error
	// At is when this process learned of the loss. It is zero in the error of a guarded transaction.
	At time.Time
}

// Error returns the lock and the reason.
func (e *LostError) Error() string {
	return fmt.Sprintf("lock %q (token %d) is lost: %v", e.Name, e.Token, e.Reason)
}

// Is reports whether target is ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Unwrap returns the reason.
func (e *LostError) Unwrap() error { return e.Reason }

// HeldError identifies the holder of a lock that TryAcquire could not take. It matches [ErrHeld].
type HeldError struct {
	Name string
	// Holder is the first contender in the queue. Its Key is empty if another goroutine of this process is acquiring or
	// releasing the lock and has no key in the store.
	Holder Contender
	// Delayed reports that the lock has no holder, but the delay set by [WithDelay] has not ended.
	Delayed bool
	// Paused reports that a semaphore's limit is zero. It may have no holder.
	Paused bool
}

// Error returns the holder.
func (e *HeldError) Error() string {
	if e.Delayed {
		return fmt.Sprintf("lock %q is unavailable until its lock delay ends; the last holder did not release it", e.Name)
	}
	if e.Paused {
		return fmt.Sprintf("semaphore %q is paused: its limit is 0", e.Name)
	}
	if e.Holder.Key == "" {
		return fmt.Sprintf("lock %q is held by another caller in this session", e.Name)
	}
	text := fmt.Sprintf("lock %q is held by %q with key %s", e.Name, e.Holder.Owner, e.Holder.Key)
	if !e.Holder.Since.IsZero() {
		text += " since " + e.Holder.Since.UTC().Format(time.RFC3339)
	}
	return text
}

// Is reports whether target is ErrHeld.
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// SkippedError describes the run that a call was skipped for. That run may still go on, or have failed. It matches
// [ErrSkipped].
type SkippedError struct {
	Name    string
	Owner   string    // see [WithOwner]
	Started time.Time // by the owner's clock
	// Remaining is the time until the next run can start.
	Remaining time.Duration
	// Skew is how far the owner's clock was ahead of this host's, or zero if they agree within ten seconds.
	Skew time.Duration
}

// Error returns the run, and when the next one can start.
func (e *SkippedError) Error() string {
	text := fmt.Sprintf("%v: %q started at %s; the next run can start in %v",
		ErrSkipped, e.Owner, e.Started.Format(time.RFC3339), max(e.Remaining.Round(time.Second), time.Second))
	if e.Skew != 0 {
		text += fmt.Sprintf("; check the clocks: that host's and this one's differ by %v", e.Skew.Abs())
	}
	return text
}

// Is reports whether target is ErrSkipped.
func (e *SkippedError) Is(target error) bool { return target == ErrSkipped }

// ConflictError names the other recipe. It matches [ErrConflict].
type ConflictError struct {
	Name   string
	Key    string // the conflicting key
	Recipe string // "read-write lock", "semaphore", "barrier", "latch", or "unknown"
}

// Error returns the key and the recipe.
func (e *ConflictError) Error() string {
	if e.Recipe == layout.Unknown {
		return fmt.Sprintf("lock %q: key %q below its name holds data or belongs to an unknown recipe; use another name", e.Name, e.Key)
	}
	return fmt.Sprintf("lock %q: key %s belongs to another recipe: %s", e.Name, e.Key, e.Recipe)
}

// Is reports whether target is ErrConflict.
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

// LimitError reports that programs disagree about a semaphore's limit. It matches [ErrLimitConflict].
type LimitError struct {
	Name   string
	Wanted int64 // this program's limit; zero means the stored one
	Stored int64 // -1 when there is none
}

// Error returns both limits.
func (e *LimitError) Error() string {
	if e.Stored < 0 {
		return fmt.Sprintf("semaphore %q has no limit yet; pass one to NewSemaphore or call SetLimit", e.Name)
	}
	return fmt.Sprintf("semaphore %q was created with the limit %d, not %d", e.Name, e.Stored, e.Wanted)
}

// Is reports whether target is ErrLimitConflict.
func (e *LimitError) Is(target error) bool { return target == ErrLimitConflict }
