package loglimit

import "context"

type essentialKey struct{}

// Essential returns the context with which to log a record that a command prints even if it omits other warnings,
// because no error tells it of the condition. The mark is in the context, so that a program's handler gets no further
// attribute. [Detach] and the summaries of a [Table] keep it.
func Essential() context.Context {
	return context.WithValue(context.Background(), essentialKey{}, true)
}

// IsEssential reports whether the context that a handler got with a record comes from [Essential].
func IsEssential(ctx context.Context) bool { return ctx.Value(essentialKey{}) != nil }

// recordContext returns the context for a record that has no caller's context.
func recordContext(essential bool) context.Context {
	if essential {
		return Essential()
	}
	return context.Background()
}
