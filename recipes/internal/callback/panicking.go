package callback

import (
	"errors"
	"runtime"
	"slices"
)

// A user's "defer d.Ack(ctx)" also runs during a panic, and must not report success then. recover would detect the panic,
// but would also stop it. So this file looks in the call stack for the runtime's function that runs the deferred calls.
//
// The results depend on the depth of the caller, so moving a call of these functions into a helper can change its result.
// Inlining has no effect, because runtime.Callers counts inlined calls too.

// ErrPanicked is the cause to record if [Panicking] is true. Unlike a [PanicError], it lacks the panic's value, which only
// recover can read.
var ErrPanicked = errors.New("the program has panicked")

const (
	// panicFunction is the runtime's function that runs the deferred calls during a panic.
	panicFunction = "runtime.gopanic"
	// framesMax is how many stack frames Panicking searches for panicFunction.
	framesMax = 16
)

// Panicking reports whether its caller runs within a deferred call that a panic has started, even if the deferred call has
// recovered since. Panicking does not affect the panic.
func Panicking() bool {
	var callers [framesMax]uintptr
	n := runtime.Callers(2, callers[:]) // skips Callers and Panicking
	return slices.ContainsFunc(callers[:n], isPanic)
}

// isPanic reports whether a return address is in panicFunction.
func isPanic(address uintptr) bool {
	return runtime.FuncForPC(address-1).Name() == panicFunction
}

// DeferredInPanic reports whether its caller is itself a deferred call that a panic has started. The result is false if a
// user's deferred function makes the call, because that function may have recovered and chosen to go on. For example,
// during a panic the method Ack gets these results:
//
//	                                DeferredInPanic   Panicking
//	defer d.Ack(ctx)                true              true
//	defer func() { d.Ack(ctx) }()   false             true
func DeferredInPanic() bool {
	var callers [1]uintptr
	n := runtime.Callers(3, callers[:]) // skips Callers, DeferredInPanic and its caller
	return slices.ContainsFunc(callers[:n], isPanic)
}
