// Package callback protects the recipes from users' code that does not return normally.
//
//   - When a recipe calls a user's function, [Guard], [Start] and [Run] turn a panic or runtime.Goexit into an error.
//     [Within] and [Limited] also stop waiting for a function that hangs. [Logged] and [Notify] also log the panic.
//   - Where a panic continues to the recipe's caller, [UndoOnPanic] gives up what the recipe has taken for that caller.
//   - When a user's code calls a recipe, [Panicking] and [DeferredInPanic] detect a deferred call during a panic, which the
//     recipe must not take for a success.
package callback

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
)

// ErrGoexit is the result of a function that called runtime.Goexit.
var ErrGoexit = errors.New("function called runtime.Goexit")

// PanicError is the result of a function that panicked.
type PanicError struct {
	Value any // as passed to panic
	Stack []byte
}

// Error returns the value and the stack of the panic.
func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack) }

// Start runs f on a new goroutine and returns a buffered channel that receives
// its result: its [Checked] error, a [*PanicError] or [ErrGoexit].
func Start(f func() error) <-chan error {
	result := make(chan error, 1)
	go Guard(f, func(err error) { result <- err })
	return result
}

// Guard runs f on the calling goroutine and passes its result, as in [Start], to
// done. If f calls runtime.Goexit, the goroutine still ends after done.
func Guard(f func() error, done func(error)) {
	err := ErrGoexit
	defer func() {
		if v := recover(); v != nil {
			err = &PanicError{Value: v, Stack: debug.Stack()}
		}
		done(err)
	}()
	err = Checked(f())
}

// errUnrelated matches no error, so looking for it visits all that an error wraps.
var errUnrelated = errors.New("unrelated")

// Checked returns a user's error if it is safe to print and inspect. If one of its
// methods panics, as those of a nil pointer do, it returns an error that says so.
func Checked(err error) (checked error) {
	if err == nil {
		return nil
	}
	defer func() {
		if v := recover(); v != nil {
			checked = fmt.Errorf("error of type %T is unusable, perhaps a nil pointer: its method panicked: %v", err, v)
		}
	}()
	_ = err.Error()
	_ = errors.Is(err, errUnrelated)
	_, _ = errors.AsType[*PanicError](err)
	return err
}

// Run waits for the result of f, as in [Start], however long it takes.
func Run(f func() error) error { return <-Start(f) }

// UndoOnPanic calls f on the calling goroutine. If f panics or calls runtime.Goexit, it calls undo, and lets the panic or
// exit continue.
func UndoOnPanic(f, undo func()) {
	returned := false
	defer func() {
		if !returned {
			undo()
		}
	}()
	f()
	returned = true
}

// Within is [Run], but returns the cause of ctx as soon as that is done. f may
// then still be running; use [Start] to avoid piling up calls that hang.
func Within(ctx context.Context, f func(context.Context) error) error {
	select {
	case err := <-Start(func() error { return f(ctx) }):
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
