package rpc

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/bubble"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestBudgetKeepsRoomForSmallResponses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const limit = 256 << 20
		b, ctx := NewBudget(limit), t.Context()
		hog := b.reserve(ctx)
		require.NoError(t, hog.charge(ctx, limit/grpcWeight))

		page := b.reserve(ctx)
		require.Equal(t, state.Granted, page.Charge(modestResponseBytes/grpcWeight))
		page.release()

		began := time.Now()
		require.ErrorIs(t, b.reserve(ctx).charge(ctx, limit/4), errBudgetBusy)
		require.Equal(t, budgetWaitMax, time.Since(began))

		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, b.reserve(ctx).charge(short, limit/4), context.DeadlineExceeded)

		time.AfterFunc(time.Second, func() { hog.release() })
		next := b.reserve(ctx)
		require.NoError(t, next.charge(ctx, limit/4))
		next.release()
		require.Equal(t, state.Refused, next.Charge(limit/4), "the applier may come after the caller has left")
		used, refused := b.Stats()
		require.Zero(t, used)
		require.EqualValues(t, 1, refused)
	})
}
