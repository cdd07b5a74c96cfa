package countertest

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

// sequences draws numbers from several objects at once, and checks that no two are the
// same and that each object's grow.
func (h *harness) sequences(n int, all ...*counter.Sequence) map[int64]bool {
	h.T.Helper()
	var mu sync.Mutex
	seen := make(map[int64]bool)
	var wg sync.WaitGroup
	errs := make([]error, len(all))
	for i, s := range all {
		wg.Go(func() {
			last := int64(0)
			for range n {
				v, err := s.Next(h.Ctx)
				mu.Lock()
				if err == nil && (seen[v] || v <= last) {
					err = errors.New("a number was given out twice, or does not grow")
				}
				seen[v], last = true, v
				mu.Unlock()
				if err != nil {
					errs[i] = err
					return
				}
			}
		})
	}
	wg.Wait()
	require.NoError(h.T, errors.Join(errs...))
	return seen
}

// Guarantee of docs/guarantees.md: Counters and sequences.
func testSequence(t *testing.T, h *harness) {
	one := counter.NewSequence(h.Client, "ids", 10)
	first, err := one.Next(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, int64(1), first)
	require.Equal(t, "10", h.Value("ids"), "what stands in the store is the end of the block")
	seen := h.sequences(95, one, counter.NewSequence(h.NewClient(client.Config{}), "ids", 7), counter.NewSequence(h.Client, "ids", 1))
	require.Len(t, seen, 285)

	// Many goroutines may draw from one object.
	var wg sync.WaitGroup
	numbers := make(chan int64, 50)
	for range 50 {
		wg.Go(func() {
			v, err := one.Next(h.Ctx)
			if err == nil {
				numbers <- v
			}
		})
	}
	wg.Wait()
	close(numbers)
	got := 0
	for v := range numbers {
		require.False(t, seen[v])
		seen[v] = true
		got++
	}
	require.Equal(t, 50, got)
}

// A running Sequence continues above its own numbers when its key has gone back.
func testSequenceKeyDeleted(t *testing.T, h *harness) {
	s := counter.NewSequence(h.Client, "ids", 2)
	for want := int64(1); want <= 5; want++ {
		n, err := s.Next(h.Ctx)
		require.NoError(t, err)
		require.Equal(t, want, n)
		_, err = h.Client.Delete(h.Ctx, "ids")
		require.NoError(t, err)
	}
}

func testSequenceErrors(t *testing.T, h *harness) {
	for _, size := range []int64{-1, 0, 1_000_001} {
		_, err := counter.NewSequence(h.Client, "ids", size).Next(h.Ctx)
		require.ErrorIs(t, err, counter.ErrBlock)
	}
	h.Put("ids", "x")
	s := counter.NewSequence(h.Client, "ids", 5)
	_, err := s.Next(h.Ctx)
	require.ErrorIs(t, err, counter.ErrNotNumber)
	h.Put("ids", "9223372036854775800")
	_, err = s.Next(h.Ctx)
	require.NoError(t, err)
	for range 4 {
		_, err = s.Next(h.Ctx)
		require.NoError(t, err)
	}
	_, err = s.Next(h.Ctx)
	require.ErrorIs(t, err, counter.ErrOverflow)
	h.Put("last", "9223372036854775806")
	s = counter.NewSequence(h.Client, "last", 1)
	n, err := s.Next(h.Ctx)
	require.NoError(t, err)
	require.EqualValues(t, int64(math.MaxInt64), n)
	_, err = s.Next(h.Ctx)
	require.ErrorIs(t, err, counter.ErrOverflow, "a block that ends with the largest number does not wrap around")
	ctx, cancel := context.WithCancel(h.Ctx)
	cancel()
	_, err = counter.NewSequence(h.Client, "other", 5).Next(ctx)
	require.ErrorIs(t, err, context.Canceled)
}

func testSequenceOutlastsALease(t *testing.T, h *harness) {
	lease := h.NewSession(h.Client).ID()
	h.Put("ids", "0", client.WithLease(lease))
	first, err := counter.NewSequence(h.Client, "ids", 1).Next(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, h.Client.Revoke(h.Ctx, lease))
	second, err := counter.NewSequence(h.Client, "ids", 1).Next(h.Ctx)
	require.NoError(t, err)
	require.Greater(t, second, first)
}
