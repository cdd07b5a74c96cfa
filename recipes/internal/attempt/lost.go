package attempt

import "errors"

// lostError says that a job or message is no longer this process's.
type lostError struct{ text string }

// NewLost returns a recipe's sentinel for lost work. All of them match each other.
func NewLost(text string) error { return &lostError{text} }

func (e *lostError) Error() string { return e.text }

func (e *lostError) Is(target error) bool {
	_, lost := target.(*lostError)
	return lost
}

// IsLost reports whether err has this very sentinel of [NewLost]. Another recipe's, which a user's function may return,
// says nothing about this recipe's work.
func IsLost(err, sentinel error) bool {
	found, ok := errors.AsType[*lostError](err)
	return ok && error(found) == sentinel //nolint:errorlint // errors.Is matches all sentinels
}
