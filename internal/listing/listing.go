// Package listing lets the agent divide one listing of a queue among several requests.
//
// Package queue has no exported names for this. Its Items finds the position in its context.
package listing

import "context"

// Position is how far a listing has come. It is not safe for concurrent use.
type Position struct {
	// Revision is the one at which jobs and dead letters are read. If it is 0, Items sets it to the present one.
	Revision int64
	// Cursor is advanced by Items past the jobs that its filter rejects. So a search that is interrupted need not read them again.
	Cursor string
}

type positionKey struct{}

// With returns a context in which Items uses and updates p.
func With(ctx context.Context, p *Position) context.Context {
	return context.WithValue(ctx, positionKey{}, p)
}

// Of returns the position of a context from [With], or else a new one.
func Of(ctx context.Context) *Position {
	if p, ok := ctx.Value(positionKey{}).(*Position); ok {
		return p
	}
	return new(Position)
}
