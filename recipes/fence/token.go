package fence

import (
	"context"
	"errors"
	"fmt"
	"iter"
)

// Token is a number that strictly increases from one holder of a lock to the next. Zero means no token, and is never
// admitted. Tokens of different locks are unrelated.
type Token uint64

// ErrStale means that a newer token has been seen, so the caller no longer holds the lock. A [*StaleError] has the
// details.
var ErrStale = errors.New("fencing token is stale")

// StaleError reports a rejected token. It matches [ErrStale].
type StaleError struct {
	Resource string
	Token    Token // the one that was refused
	Newest   Token // the newest one that the resource has seen
}

// Error returns both tokens.
func (e *StaleError) Error() string {
	if e.Token == 0 {
		return fmt.Sprintf("%v: no token for %q; the newest is %d", ErrStale, e.Resource, e.Newest)
	}
	return fmt.Sprintf("%v: %d for %q; the newest is %d", ErrStale, e.Token, e.Resource, e.Newest)
}

// Is reports whether target is ErrStale.
func (e *StaleError) Is(target error) bool { return target == ErrStale }

// contextKey is the key of the newest carried token in a context.
type contextKey struct{}

// carried is a token that a context carries, and those that it carried before.
type carried struct {
	name   string
	token  Token
	before *carried
}

// NewContext returns ctx with the token of the named lock, for code that writes to a resource without access to the
// lock's handle. A context can carry the tokens of several locks. Zero removes the lock's token.
func NewContext(ctx context.Context, name string, t Token) context.Context {
	before, _ := ctx.Value(contextKey{}).(*carried)
	return context.WithValue(ctx, contextKey{}, &carried{name: name, token: t, before: before})
}

// FromContext returns the token that ctx carries under the lock's name.
func FromContext(ctx context.Context, name string) (Token, bool) {
	c, _ := ctx.Value(contextKey{}).(*carried)
	for ; c != nil; c = c.before {
		if c.name == name {
			return c.token, c.token != 0
		}
	}
	return 0, false
}

// Tokens yields all tokens that ctx carries, with the names of their locks.
func Tokens(ctx context.Context) iter.Seq2[string, Token] {
	return func(yield func(string, Token) bool) {
		seen := make(map[string]bool)
		c, _ := ctx.Value(contextKey{}).(*carried)
		for ; c != nil; c = c.before {
			if !seen[c.name] && c.token != 0 && !yield(c.name, c.token) {
				return
			}
			seen[c.name] = true
		}
	}
}
