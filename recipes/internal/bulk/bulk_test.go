package bulk_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/progress"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
)

func TestBatchesEndAtEitherLimit(t *testing.T) {
	for cost, want := range map[bulk.Cost][]int{
		{Ops: 2}:                   {55, 55, 10},
		{Ops: 1, Bytes: 20_000}:    {52, 52, 16},
		{Ops: 1, Bytes: 1_000_000}: {1, 1, 1},
	} {
		var sizes []int
		w := bulk.NewWriter(func(_ context.Context, batch []int) (int, error) {
			sizes = append(sizes, len(batch))
			return len(batch), nil
		})
		var done atomic.Int64
		ctx := progress.With(t.Context(), &done)
		for i := range 120 {
			require.NoError(t, w.Add(ctx, i, cost))
		}
		require.NoError(t, w.Flush(ctx))
		require.Equal(t, want, sizes[:3])
		require.Equal(t, 120, w.Done())
		require.EqualValues(t, 120, done.Load())
	}
}

func TestOnlyARefusedBatchIsHalved(t *testing.T) {
	errOwn := errors.New("own refusal")
	uncertain := fmt.Errorf("%w: %w", client.ErrUncertain, client.ErrNoSpace)
	for failure, want := range map[error]int{client.ErrNoSpace: 37, errOwn: 37, uncertain: 0, client.ErrUnavailable: 0} {
		stored := 0
		w := bulk.NewWriter(func(_ context.Context, batch []int) (int, error) {
			if stored+len(batch) > 37 {
				return 0, failure
			}
			require.Equal(t, stored, batch[0])
			stored += len(batch)
			return len(batch), nil
		}, errOwn)
		for i := range 100 {
			require.NoError(t, w.Add(t.Context(), i, bulk.Cost{Ops: 1}))
		}
		require.ErrorIs(t, w.Flush(t.Context()), failure)
		require.Equal(t, want, w.Done(), failure)
	}
}
