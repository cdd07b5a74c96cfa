// Package origin tells a recipe which job or message its caller is handling.
package origin

import (
	"context"
	"fmt"
	"strconv"
)

type key struct{}

// handling is the context of a handler. It takes one allocation, and formats nothing until Of is called.
type handling struct {
	context.Context
	scope string
	id    fmt.Stringer
}

func (h *handling) Value(k any) any {
	if k == (key{}) {
		return h
	}
	return h.Context.Value(k)
}

// With returns the context of a handler. id names its job or message within scope, and is the same in each attempt. It is
// nil if the handler has several. The origin of ctx is hidden in either case.
func With(ctx context.Context, scope string, id fmt.Stringer) context.Context {
	return &handling{Context: ctx, scope: scope, id: id}
}

// Of returns a name of the handler's job or message, or "" if ctx has none. Batches store it, so it must never change.
func Of(ctx context.Context) string {
	h, ok := ctx.Value(key{}).(*handling)
	if !ok || h.id == nil {
		return ""
	}
	id := h.id.String()
	if id == "" {
		return ""
	}
	return id + " of " + strconv.QuoteToASCII(h.scope)
}
