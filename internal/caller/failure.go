package caller

import "strings"

// tracebackHeading precedes the traceback in the stored text of a failure.
const tracebackHeading = "\n\nTraceback of the handler:\n"

// Failure is the error of a handler in another process. Like a panic, it is stored with its traceback.
type Failure struct {
	Message   string
	Traceback string // may be empty
}

// Error returns the text that is stored.
func (f *Failure) Error() string {
	if f.Traceback == "" {
		return f.Message
	}
	return f.Message + tracebackHeading + f.Traceback
}

// ParseFailure splits the stored text of an error. That of any other error than a [Failure] is all message.
func ParseFailure(stored string) Failure {
	message, traceback, _ := strings.Cut(stored, tracebackHeading)
	return Failure{Message: message, Traceback: traceback}
}
