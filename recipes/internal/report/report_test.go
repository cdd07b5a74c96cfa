package report

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/testing/offlinetest"
)

var testRecipe = &Recipe{Name: hooks.Lock}

// reportAll makes the calls of a wait, and of a job that is sent and succeeds.
func reportAll(ctx context.Context, c *client.Client) {
	_ = testRecipe.Wait(ctx, c, "name").End(context.Canceled)
	span, _ := testRecipe.Send(ctx, c, "name", 1)
	span.Sent("id", nil)
	_, span = testRecipe.Begin(ctx, c, hooks.Activity{Kind: hooks.Process, Name: "name"})
	Jobs.Ended(c.Logger(), Attempt{Span: span, ID: "id", Number: 1, Outcome: hooks.OK})
}

func TestUnsetHooksDoNotAllocate(t *testing.T) {
	ctx, c := t.Context(), offlinetest.NewClient(t)
	require.Zero(t, testing.AllocsPerRun(100_000, func() { reportAll(ctx, c) }))
}

func BenchmarkUnsetHooks(b *testing.B) {
	ctx, c := b.Context(), offlinetest.NewClient(b)
	b.ReportAllocs()
	for b.Loop() {
		reportAll(ctx, c)
	}
}
