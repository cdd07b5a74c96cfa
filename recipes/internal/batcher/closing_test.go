package batcher_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/batcher"
)

func TestNoItemLingersWhileTheClientCloses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		closing, beginClose := context.WithCancel(t.Context())
		defer beginClose()
		batches := make(chan []int)
		finishCommits := make(chan struct{})
		limit := batcher.Limit{Items: 10, Bytes: 10}
		b := batcher.New(batcher.Config[int]{
			Linger: time.Minute, LingerAlways: true, Enough: limit, Pending: limit, Closing: closing,
			Size: func(int) int { return 1 },
			Cut:  func(waiting []int) int { return len(waiting) },
			Commit: func(batch []int) {
				batches <- batch
				<-finishCommits
			},
		})
		began := time.Now()

		require.NoError(t, b.Add(t.Context(), 1))
		beginClose()
		require.Equal(t, []int{1}, <-batches)

		require.NoError(t, b.Add(t.Context(), 2)) // during a commit
		close(finishCommits)
		require.Equal(t, []int{2}, <-batches)
		require.NoError(t, b.Flush(t.Context()))

		require.NoError(t, b.Add(t.Context(), 3)) // to an empty batcher
		require.Equal(t, []int{3}, <-batches)
		require.Zero(t, time.Since(began))
	})
}
