package auth

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestHasher(t *testing.T) {
	h := NewHasher(CostMin)
	hash, err := h.Hash(t.Context(), "secret")
	require.NoError(t, err)
	cost, err := bcrypt.Cost(hash)
	require.NoError(t, err)
	require.Equal(t, CostMin, cost)
	for password, want := range map[string]bool{"secret": true, "other": false, "": false} {
		ok, err := h.Matches(t.Context(), hash, password)
		require.NoError(t, err)
		require.Equal(t, want, ok)
		ok, err = h.Matches(t.Context(), nil, password)
		require.NoError(t, err)
		require.False(t, ok)
	}
	_, err = h.Hash(t.Context(), strings.Repeat("x", 73))
	require.Error(t, err)
	// A user who does not exist takes the same work as one who does.
	cost, err = bcrypt.Cost(h.nobody)
	require.NoError(t, err)
	require.Equal(t, CostMin, cost)
	require.ErrorIs(t, bcrypt.CompareHashAndPassword(h.nobody, []byte("x")), bcrypt.ErrMismatchedHashAndPassword)
}

// So many may wait and no more, and who does not want to wait any longer is let go.
func TestHasherIsBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := NewHasher(CostMin)
		for range cap(h.slots) {
			require.NoError(t, h.enter(t.Context()))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		results := make(chan error, hashQueueMax)
		for range hashQueueMax {
			go func() {
				_, err := h.Matches(ctx, nil, "x")
				results <- err
			}()
		}
		synctest.Wait()
		_, err := h.Hash(t.Context(), "x")
		require.ErrorIs(t, err, ErrBusy)
		for range hashQueueMax {
			require.ErrorIs(t, <-results, context.DeadlineExceeded)
		}
		h.leave()
		_, err = h.Hash(t.Context(), "x")
		require.NoError(t, err)
	})
}

func TestRightPasswordIsComparedOnce(t *testing.T) {
	h := NewHasher(CostMin)
	hash, err := h.Hash(t.Context(), "secret")
	require.NoError(t, err)
	changed, err := h.Hash(t.Context(), "new")
	require.NoError(t, err)
	_, err = h.Matches(t.Context(), hash, "secret")
	require.NoError(t, err)

	comparisons := 0
	compare := func(hash, password []byte) error {
		comparisons++
		return bcrypt.CompareHashAndPassword(hash, password)
	}
	for range 2 {
		require.True(t, h.verified.matches(hash, "secret", compare))
		require.False(t, h.verified.matches(hash, "wrong", compare))
		require.False(t, h.verified.matches(changed, "secret", compare))
	}
	require.Equal(t, 4, comparisons, "only the wrong ones")

	h.waiting.Store(int64(hashQueueMax + h.Parallel()))
	_, err = h.Matches(t.Context(), hash, "secret")
	require.ErrorIs(t, err, ErrBusy, "a full queue does not tell right from wrong")
}
