package client

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func firstValue(t *testing.T, events iter.Seq2[Event, error]) string {
	t.Helper()
	for ev, err := range events {
		require.NoError(t, err)
		return string(ev.KV.Value)
	}
	return ""
}

func TestWatchStartsAtTheCall(t *testing.T) {
	for _, pause := range []time.Duration{0, loopWait, time.Hour} {
		inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Hour)
			defer cancel()
			fake.put("mode", "before")
			events := c.Watch(ctx, "mode")
			fake.put("mode", "after")
			pass(pause)
			require.Equal(t, "after", firstValue(t, events))
		})
	}
}

func TestWatchWithoutALoopHoldsNothing(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		_ = c.Watch(ctx, "mode")
		pass(loopWait)
		synctest.Wait()
		require.Zero(t, fake.watchStreams())
	})
}

func TestWatchThatIsCalledInAnOutageMissesNothing(t *testing.T) {
	for _, connected := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			fake := newFakeCluster(1)
			defer fake.stop()
			fake.put("mode", "before")
			if !connected {
				fake.members["a"].stop()
			}
			c, err := New(fake.config())
			require.NoError(t, err)
			defer c.Close()
			if connected {
				_, err = c.GetOne(ctx, "mode")
				require.NoError(t, err)
				fake.members["a"].stop()
			}
			var events iter.Seq2[Event, error]
			require.LessOrEqual(t, took(func() { events = c.Watch(ctx, "mode") }), c.RequestTimeout())
			fake.members["a"].start()
			_, err = c.GetOne(ctx, "mode")
			require.NoError(t, err)
			fake.put("mode", "after")
			require.Equal(t, "after", firstValue(t, events))
		})
	}
}

func TestSlowFunctionIsNotBlamedOnTheCluster(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, _ *fakeCluster, c *Client) {
		for _, reads := range []bool{false, true} {
			err := c.Update(ctx, func(tx *Tx) (err error) {
				pass(2 * c.RequestTimeout())
				if reads {
					_, err = tx.Get("k")
				}
				tx.Put("k", nil)
				return err
			})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.True(t, IsTransient(err))
			require.ErrorContains(t, err, "slow function")
			require.NotContains(t, err.Error(), ErrUnavailable.Error())
		}
	})
}
