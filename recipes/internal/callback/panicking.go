package callback

import (
	"errors"
	"runtime"
)

// This file finds out from the call stack whether a panic has started a deferred call. The result depends on the
// depth of the caller, so moving a call of this package into a helper changes it.

// ErrPanicked is the cause to record if [Panicking] is true. Only recover could read the panic's value.
var ErrPanicked = errors.New("the program has panicked")

// framesMax limits the calls between a deferred function and Panicking.
const framesMax = 16

// Panicking reports whether its caller runs in a deferred call that a panic has started, also if that call has recovered.
// It does not affect the panic.
func Panicking() bool {
	var callers [framesMax]uintptr
	n := runtime.Callers(2, callers[:]) // without Callers and Panicking
	frames := runtime.CallersFrames(callers[:n])
	for {
		frame, more := frames.Next()
		if frame.Function == "runtime.gopanic" {
			return true
		}
		if !more {
			return false
		}
	}
}

// DeferredInPanic reports whether its caller is itself a deferred call that a panic has started, as in "defer d.Ack(ctx)".
// Unlike [Panicking], it is false within a deferred function, which may have recovered and chosen to make the call.
func DeferredInPanic() bool {
	var callers [1]uintptr
	n := runtime.Callers(3, callers[:]) // without Callers, DeferredInPanic and its caller
	frame, _ := runtime.CallersFrames(callers[:n]).Next()
	return frame.Function == "runtime.gopanic"
}
