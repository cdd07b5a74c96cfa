package lastfailure

import (
	"errors"
	"runtime"
)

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
