package client

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// withLimit runs f with one member, and a context that ends a loop that waits for a skipped change.
func withLimit(t *testing.T, f func(context.Context, *fakeCluster, *Client)) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		f(ctx, fake, c)
	})
}

// Guarantee of client: Resumed loops.
func TestLaterLoopContinuesTheWatch(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		withLimit(t, func(ctx context.Context, fake *fakeCluster, c *Client) {
			events := c.Watch(ctx, "k/", Prefix())
			_, err := c.Txn().Then(OpPut("k/a", []byte("1")), OpPut("k/b", []byte("2"))).Commit(ctx)
			require.NoError(t, err)
			require.Equal(t, "1", firstValue(t, events))
			fake.put("k/a", "3")
			fake.put("k/a", "4")
			for _, want := range []string{"2", "3", "4"} {
				pass(pause)
				require.Equal(t, want, firstValue(t, events))
			}
		})
	}
}

func firstEvents(batches iter.Seq2[WatchBatch, error]) ([]Event, error) {
	for b, err := range batches {
		if !b.Created {
			return b.Events, err
		}
	}
	return nil, nil
}

func TestLaterLoopOverBatchesContinuesOrReportsTheGap(t *testing.T) {
	withLimit(t, func(ctx context.Context, fake *fakeCluster, c *Client) {
		batches := c.WatchBatches(ctx, "k")
		putAndTake := func(value string) {
			fake.put("k", value)
			events, err := firstEvents(batches)
			require.NoError(t, err)
			require.Equal(t, value, string(events[0].KV.Value))
		}
		putAndTake("1")
		putAndTake("2")

		pass(time.Minute)
		fake.put("k", "3")
		fake.compact(fake.put("k", "4"))
		_, err := firstEvents(batches)
		require.ErrorIs(t, err, ErrCompacted)
		putAndTake("5")
	})
}

func TestEveryLoopStartsAtAGivenRevision(t *testing.T) {
	withLimit(t, func(ctx context.Context, fake *fakeCluster, c *Client) {
		events := c.Watch(ctx, "k", FromRevision(Revision(fake.put("k", "1"))))
		fake.put("k", "2")
		for range 2 {
			require.Equal(t, "1", firstValue(t, events))
		}
	})
}

func TestConcurrentLoopsEachGetEveryChange(t *testing.T) {
	withLimit(t, func(ctx context.Context, fake *fakeCluster, c *Client) {
		events := c.Watch(ctx, "k")
		values := make(chan string, 2)
		for range 2 {
			go func() { values <- firstValue(t, events) }()
		}
		synctest.Wait()
		fake.put("k", "1")
		for range 2 {
			require.Equal(t, "1", <-values)
		}
	})
}
