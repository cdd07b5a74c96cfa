package origin_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/internal/origin"
)

type id string

func (i id) String() string { return string(i) }

func TestInnermostHandlerCounts(t *testing.T) {
	require.Empty(t, origin.Of(t.Context()))
	outer := origin.With(t.Context(), "q/caf\xe9/", id("1"))
	derived, cancel := context.WithTimeout(outer, time.Hour)
	defer cancel()
	require.Equal(t, `1 of "q/caf\xe9/"`, origin.Of(derived))
	require.Equal(t, `2 of "inner"`, origin.Of(origin.With(derived, "inner", id("2"))))
	require.Empty(t, origin.Of(origin.With(derived, "inner", nil)))
	require.Empty(t, origin.Of(origin.With(derived, "inner", id(""))))
}

func TestContextKeepsItsCause(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	handling := origin.With(ctx, "scope", id("1"))
	cancel(context.DeadlineExceeded)
	require.Equal(t, context.DeadlineExceeded, context.Cause(handling))
}
