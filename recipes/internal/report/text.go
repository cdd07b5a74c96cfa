package report

import (
	"errors"
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
)

// undecodable marks the error of a codec.
type undecodable struct{ error }

func (e undecodable) Unwrap() error { return e.error }

// Undecodable marks the error of a codec, which may quote the payload. Only [Text] treats the result differently.
func Undecodable(err error) error { return undecodable{err} }

// Text returns an error's text for the log: without the stack of a panic or the traceback of a [traceback.Failure], and
// with only the type of a codec's error.
func Text(err error) string {
	if err == nil {
		return ""
	}
	if e, ok := errors.AsType[*client.DecodeError](err); ok {
		return fmt.Sprintf("value of key %q does not decode (%s)", e.Key, codecCause(e.Err))
	}
	if e, ok := errors.AsType[undecodable](err); ok {
		return fmt.Sprintf("payload does not decode (%s)", codecCause(innermost(e)))
	}
	if e, ok := errors.AsType[*callback.PanicError](err); ok {
		return strings.Replace(err.Error(), "\n\n"+string(e.Stack), "", 1)
	}
	return traceback.Strip(err.Error())
}

// codecCause describes a codec's error without quoting the payload.
func codecCause(err error) string {
	if errors.Is(err, charset.ErrInvalid) {
		return charset.ErrInvalid.Error()
	}
	return fmt.Sprintf("%T", err)
}

// ErrorAttrs returns the attribute "error", and for a panic also "stack".
func ErrorAttrs(err error) []any {
	if e, ok := errors.AsType[*callback.PanicError](err); ok {
		return []any{"error", Text(err), "stack", string(e.Stack)}
	}
	return []any{"error", Text(err)}
}

func innermost(err error) error {
	if inner := errors.Unwrap(err); inner != nil {
		return innermost(inner)
	}
	return err
}
