package membership_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// runItems runs a partitioner until stop is called or the test ends. It must not end by itself.
func runItems(t *testing.T, m *membership.Member[int], fn func(context.Context, *membership.Share) error, items ...string) (stop func()) {
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { assert.ErrorIs(t, membership.NewPartitioner(m, items).Run(ctx, fn), context.Canceled) })
	t.Cleanup(wg.Wait)
	return stop
}

func TestWithRetryKeepsTheOtherItemsRunning(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member, errBad := fixture.Start(t), errors.New("bad input")
		var reports, bad, good atomic.Int32
		m, err := membership.Join(t.Context(), member.Client(), "team", "a", 0, membership.WithRetry(), membership.OnTrouble(func(err error) {
			assert.ErrorIs(t, err, errBad)
			assert.ErrorContains(t, err, `item "bad"`)
			reports.Add(1)
		}))
		require.NoError(t, err)
		runItems(t, m, func(ctx context.Context, s *membership.Share) error {
			if s.Item() == "good" {
				good.Add(1)
			} else if bad.Add(1) <= 3 {
				return errBad
			}
			<-ctx.Done()
			return nil
		}, "bad", "good")
		member.Elapse(time.Second)
		require.Equal(t, []int32{3, 4, 1}, []int32{reports.Load(), bad.Load(), good.Load()})
	})
}

func TestItemOfARunningPartitionerIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t)
		m, err := membership.Join(t.Context(), member.Client(), "team", "a", 0)
		require.NoError(t, err)
		var calls atomic.Int32
		slow := func(ctx context.Context, _ *membership.Share) error {
			calls.Add(1)
			<-ctx.Done()
			member.Elapse(time.Second)
			return nil
		}
		stop := runItems(t, m, slow, "x", "y")
		member.Elapse(time.Second)
		err = membership.NewPartitioner(m, []string{"y", "z"}).Run(t.Context(), slow)
		require.ErrorIs(t, err, membership.ErrName)
		require.ErrorContains(t, err, `"y"`)

		stop() // from now on its items are free, although its functions still run
		runItems(t, m, slow, "y", "z")
		member.Elapse(2 * time.Second)
		require.EqualValues(t, 4, calls.Load())
	})
}

// A transaction with the share's guard can fail before the share's context ends, and with an error that names no lock.
func TestFailedGuardIsALossOfTheShare(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t)
		c := member.Client()
		m, err := membership.Join(t.Context(), c, "team", "a", 0)
		require.NoError(t, err)
		var calls atomic.Int32
		runItems(t, m, func(ctx context.Context, s *membership.Share) error {
			if calls.Add(1) > 1 {
				return nil
			}
			_, err := c.Delete(ctx, s.Name()+"/", client.Prefix())
			assert.NoError(t, err)
			_, err = c.Guarded(lock.ErrLost, s.Guard()).Commit(ctx)
			return err
		}, "x")
		member.Elapse(time.Second)
		require.EqualValues(t, 2, calls.Load())
	})
}
