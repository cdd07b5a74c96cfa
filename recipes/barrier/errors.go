package barrier

import (
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// Sentinel errors, for use with errors.Is.
var (
	// ErrBroken means that the generation cannot complete: a party was lost, a party or the action failed, or the
	// barrier was reset. A [*BrokenError] has the reason.
	ErrBroken = errors.New("barrier is broken")
	// ErrLost means that this party's session ended or its key was deleted. A [*LostError] has the reason.
	ErrLost = errors.New("barrier membership is lost")
	// ErrDeleted is a reason for a loss: the party's key was deleted.
	ErrDeleted = errors.New("key was deleted")
	// ErrLeft is the cause of a party's context once it has left.
	ErrLeft = errors.New("left the barrier")
	// ErrFull accompanies the context's error if the context ended while the barrier had no free slot.
	ErrFull = errors.New("barrier is full")
	// ErrHeld means that another client holds the gate. A [*HeldError] names it.
	ErrHeld = errors.New("gate is held by another client")
	// ErrBusy means that another goroutine is waiting with the same handle.
	ErrBusy = errors.New("handle is in use by another goroutine")
	// ErrConflict means that the name is in use by another recipe, or with other settings, such as another number of
	// parties. A [*ConflictError] has both.
	ErrConflict = errors.New("name is in use with other settings")
	// ErrName means that the name is invalid. See "Names and keys" in the package documentation.
	ErrName = errors.New("invalid barrier name")
	// ErrParties means that the number of parties is below 1 or, except for a latch, above 4096.
	ErrParties = errors.New("invalid number of parties")
	// ErrPolicy means that the loss policy does not exist, or that a phaser was given the policy Wait. It has no fixed
	// number of slots to refill.
	ErrPolicy = errors.New("invalid loss policy")
	// ErrOption means that this kind of barrier does not support an option.
	ErrOption = errors.New("unsupported option")
	// ErrAction is a reason for ErrBroken: the action returned an error or panicked.
	ErrAction = errors.New("barrier action failed")
)

// BrokenError reports why a generation ended without completing. It matches [ErrBroken].
type BrokenError struct {
	Name       string
	Generation uint64
	// Reason is "a member was lost", "the barrier was reset", "its state was deleted", the text of the action's error,
	// or `member "NAME" failed: CAUSE`. A broken barrier resets itself, so a process that looks only afterwards gets
	// "the barrier was reset".
	Reason string
	// Action reports that the action failed. The error then also matches ErrAction.
	Action bool
}

// Error returns the generation and the reason.
func (e *BrokenError) Error() string {
	return fmt.Sprintf("barrier %q, generation %d, is broken: %s", e.Name, e.Generation, e.Reason)
}

// Is matches ErrBroken, and ErrAction if the action failed.
func (e *BrokenError) Is(target error) bool {
	return target == ErrBroken || target == ErrAction && e.Action
}

// LostError reports how this party was lost. It matches [ErrLost] and its Reason.
type LostError struct {
	Name string
	// Reason is ErrDeleted, or the end of the session: client.ErrSessionLost with its
	// reason, or client.ErrSessionClosed. For the former holder of a gate it can also be a *HeldError.
	Reason error
	At     time.Time // when this process learned of it
}

// Error returns the reason.
func (e *LostError) Error() string {
	return fmt.Sprintf("barrier %q: %v: %v", e.Name, ErrLost, e.Reason)
}

// Is reports whether target is ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Unwrap returns the reason.
func (e *LostError) Unwrap() error { return e.Reason }

// HeldError names the client that holds a gate. It matches [ErrHeld].
type HeldError struct {
	Name string
	// Holder is the holder's host name and process id. For a holder that has not stored those, it is "lease ID" or empty.
	Holder string
}

// Error returns the holder.
func (e *HeldError) Error() string {
	if e.Holder == "" {
		return ErrHeld.Error()
	}
	return fmt.Sprintf("%v: %q", ErrHeld, e.Holder)
}

// Is reports whether target is ErrHeld.
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// ConflictError has the settings with which the name is in use, and the caller's. It matches [ErrConflict].
type ConflictError struct {
	Name   string
	Theirs string
	Ours   string
}

// Error returns both sets of settings.
func (e *ConflictError) Error() string {
	return fmt.Sprintf("barrier %q: %v: found %s; expected %s", e.Name, ErrConflict, e.Theirs, e.Ours)
}

// Is reports whether target is ErrConflict.
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

var reporter = &report.Recipe{Name: hooks.Barrier, Outcomes: []report.Outcome{
	{Err: ErrBroken, Is: hooks.Broken}, {Err: ErrDeleted, Is: hooks.Deleted}, {Err: ErrLeft, Is: hooks.Canceled},
}}

// markUncertain adds client.ErrUncertain to the error of a call that has, or may have, taken effect.
func markUncertain(err error) error {
	if err == nil || errors.Is(err, client.ErrUncertain) {
		return err
	}
	return fmt.Errorf("%w: %w", client.ErrUncertain, err)
}

// refuseInPanic returns the error of a deferred call on a gate or latch, which cannot break. It also logs, because such
// a call discards its error.
func refuseInPanic(c *client.Client, name string) error {
	reporter.For(c, name).Log.Warn("Open or CountDown was refused during a panic; the waiters keep waiting")
	return callback.ErrPanicked
}
