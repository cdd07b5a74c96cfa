// Package reserve has the context value of client.WithReserve. A recipe that writes for several callers reads it.
package reserve

import "context"

// Claim is the metadata with which a write requests the store's reserve, as pairs. It is nil for none.
type Claim []string

type contextKey struct{}

// With returns a context whose writes make the claim.
func With(ctx context.Context, claim Claim) context.Context {
	return context.WithValue(ctx, contextKey{}, claim)
}

// Without returns a context whose writes make no claim, for code that may add data.
func Without(ctx context.Context) context.Context { return With(ctx, nil) }

// Of returns the claim of ctx.
func Of(ctx context.Context) Claim {
	claim, _ := ctx.Value(contextKey{}).(Claim)
	return claim
}
