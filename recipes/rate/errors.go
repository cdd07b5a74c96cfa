package rate

import (
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

var (
	// ErrLimited means that Allow found too few permits. A [*LimitedError] says when to try again.
	ErrLimited = errors.New("rate limit reached")
	// ErrOption means that the limit, the burst or the number of permits is invalid.
	ErrOption = errors.New("invalid rate option")
)

// LimitedError matches [ErrLimited]. A handler that returns it, also wrapped, snoozes its job or message and uses no
// attempt. A client's snoozes for one key end one permit apart, up to a minute after RetryAfter, so that the jobs do not all
// return at once.
type LimitedError struct {
	// RetryAfter is the time until the permits exist, unless another caller takes them.
	RetryAfter time.Duration

	stagger time.Duration // by how much the snooze is longer
}

func (e *LimitedError) Error() string {
	return fmt.Sprintf("%v; retry after %v", ErrLimited, max(time.Millisecond, e.RetryAfter.Round(time.Millisecond)))
}

// Is reports whether target is ErrLimited.
func (e *LimitedError) Is(target error) bool { return target == ErrLimited }

// Unwrap returns the snooze.
func (e *LimitedError) Unwrap() error { return attempt.Snooze(e.RetryAfter + e.stagger) }
