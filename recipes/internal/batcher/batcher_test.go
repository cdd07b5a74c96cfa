package batcher

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// config has batches of up to three items, each as large as its value.
func config(commit func([]int)) Config[int] {
	return Config[int]{
		Linger: time.Minute, Enough: Limit{Items: 3, Bytes: 1000}, Pending: Limit{Items: 5, Bytes: 2000},
		Size: func(n int) int { return n }, Cut: func(waiting []int) int { return min(3, len(waiting)) }, Commit: commit,
	}
}

func TestLingering(t *testing.T) {
	for name, c := range map[string]struct {
		items []int
		then  func(*Batcher[int])
		want  time.Duration
	}{
		"too few":      {[]int{1, 2}, func(*Batcher[int]) {}, time.Minute},
		"enough items": {[]int{1, 2, 3}, func(*Batcher[int]) {}, 0},
		"enough bytes": {[]int{1000}, func(*Batcher[int]) {}, 0},
		"flushed":      {[]int{1}, func(b *Batcher[int]) { _ = b.Flush(context.Background()) }, 0},
		"hurried":      {[]int{1}, (*Batcher[int]).Hurry, 0},
		"closed":       {[]int{1}, (*Batcher[int]).Close, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				began, batches := time.Now(), make(chan []int, 1)
				b := New(config(func(batch []int) { batches <- batch }))
				for _, n := range c.items {
					require.NoError(t, b.Add(t.Context(), n))
				}
				c.then(b)
				require.Equal(t, c.items, <-batches)
				require.Equal(t, c.want, time.Since(began))
			})
		})
	}
}

func TestItemsThatArriveDuringACommitLinger(t *testing.T) {
	for name, c := range map[string]struct {
		always, hurry bool
		want          time.Duration
	}{"by default": {false, false, time.Second}, "always": {true, false, time.Minute}, "hurried": {true, true, time.Second}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				began, batches := time.Now(), make(chan []int)
				conf := config(func(batch []int) { batches <- batch })
				conf.LingerAlways = c.always
				b := New(conf)
				require.NoError(t, b.Add(t.Context(), 1000))
				synctest.Wait()
				require.NoError(t, b.Add(t.Context(), 1))
				if c.hurry {
					b.Hurry()
				}
				time.Sleep(time.Second)
				require.Equal(t, [][]int{{1000}, {1}}, [][]int{<-batches, <-batches})
				require.Equal(t, c.want, time.Since(began))
			})
		})
	}
}

func TestAddBlocksAtTheLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		proceed := make(chan struct{})
		var committed []int
		b := New(config(func(batch []int) {
			<-proceed
			committed = append(committed, batch...)
		}))
		require.NoError(t, b.Add(t.Context(), 2000))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.ErrorIs(t, b.Add(ctx, 1), context.DeadlineExceeded)
		require.ErrorIs(t, b.Flush(ctx), context.DeadlineExceeded)

		blocked := make(chan error)
		go func() { blocked <- b.Add(t.Context(), 2) }()
		synctest.Wait()
		b.Close()
		require.ErrorIs(t, <-blocked, ErrClosed)
		close(proceed)
		require.NoError(t, b.Flush(t.Context()))
		require.Equal(t, []int{2000}, committed)
	})
}

func TestItemsAreCommittedOnceAndInOrder(t *testing.T) {
	for seed := range uint64(50) {
		bubble.Test(t, func(t *testing.T) {
			r, commitTimes := rand.New(rand.NewPCG(seed, 0)), rand.New(rand.NewPCG(seed, 1))
			var accepted, committed []int
			b := New(config(func(batch []int) {
				assert.LessOrEqual(t, len(batch), 3)
				time.Sleep(time.Duration(commitTimes.IntN(90)) * time.Second)
				committed = append(committed, batch...)
			}))
			for n := range 100 {
				require.NoError(t, b.Add(t.Context(), n))
				accepted = append(accepted, n)
				time.Sleep(time.Duration(r.IntN(2)*r.IntN(100)) * time.Second)
				if n == 99 || r.IntN(10) == 0 {
					require.NoError(t, b.Flush(t.Context()))
					require.True(t, slices.Equal(accepted, committed), "seed %d: %v", seed, committed)
				}
			}
		})
	}
}
