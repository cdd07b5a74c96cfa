package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestLagReportsFailingMessagesUntilTheySucceed(t *testing.T) {
	backoff := testrun.Size(2*time.Minute, time.Hour, time.Hour)
	inGroupBubble(t, 1, func(r *groupRig) {
		var repaired atomic.Bool
		handle := func(_ context.Context, m *pubsub.Msg[string]) error {
			if repaired.Load() || m.Value == "fine" {
				return nil
			}
			return errors.New(m.Value)
		}
		long := "a" + strings.Repeat("é", 1000)
		for _, rare := range []string{"w", "x", "y", "z", long, "fine"} {
			r.publish("", rare)
		}
		r.publishKeys(5, "database is down")
		first := r.join(handle, backoffOf(backoff))
		want := map[string]int{"database is down": 5, long[:255]: 1, "w": 1, "x": 1}
		time.Sleep(time.Second)
		require.EqualValues(r, 10, r.lag().Failing)
		require.Equal(r, want, r.lag().Errors)

		first.stop()
		<-first.done
		r.join(handle, backoffOf(backoff))
		time.Sleep(time.Minute)
		require.EqualValues(r, 10, r.lag().Failing)
		require.Equal(r, want, r.lag().Errors, "the next owner keeps the errors during the backoff")

		repaired.Store(true)
		time.Sleep(backoff)
		require.Zero(r, r.lag().Failing)
		require.Empty(r, r.lag().Errors)
	})
}

func TestTrimmedMessagesAreNotFailing(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		r.join(func(context.Context, *pubsub.Msg[string]) error { return errors.New("no") }, backoffOf(time.Hour))
		time.Sleep(time.Second)
		require.EqualValues(r, 1, r.lag().Failing)
		require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Age: time.Minute}))
		time.Sleep(10 * time.Minute)
		lag := r.lag()
		require.EqualValues(r, 1, lag.Trimmed)
		require.Zero(r, lag.Failing)
		require.Empty(r, lag.Errors)
	})
}

func TestDeadBeforePagesBackwardsAndKeepsPartitions(t *testing.T) {
	inGroupBubble(t, 4, func(r *groupRig) {
		r.publishKeys(10, "keyed")
		r.publish("", slices.Repeat([]string{"keyless"}, 10)...)
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			return pubsub.Discard(fmt.Errorf("%d", m.Partition))
		})
		time.Sleep(time.Second)
		var got []*pubsub.DeadLetter[string]
		for before := (pubsub.Offset{}); len(got) < 20; before = got[len(got)-1].Msg.Offset {
			page, err := r.group.DeadBefore(r.Context(), before, 7)
			require.NoError(r, err)
			require.Len(r, page, min(7, 20-len(got)))
			got = append(got, page...)
		}
		slices.Reverse(got)
		require.Equal(r, r.letters(), got)
		for _, l := range got {
			require.Equal(r, l.Error, fmt.Sprint(l.Msg.Partition))
		}
		require.Zero(r, r.lag().Failing)

		last := got[19].Msg.Offset
		_, err := r.client.Put(r.Context(), fmt.Sprintf("topic/t:group/g/dead/%016x-%012x", int64(last.Revision), last.Index), []byte("damaged"))
		require.NoError(r, err)
		page, err := r.group.DeadBefore(r.Context(), pubsub.Offset{}, 1)
		require.NoError(r, err)
		require.Error(r, page[0].Err)
		require.Equal(r, last, page[0].Msg.Offset, "paging gets past a damaged letter")
	})
}

// From every start, Retained yields what follows it, and PreviewSeek predicts the lag after Seek.
func TestRetainedAndPreviewSeekFromEveryOffset(t *testing.T) {
	inGroupBubble(t, 3, func(r *groupRig) {
		ctx, idle := r.Context(), r.open(r.cluster.Client())
		read := func(from pubsub.Start) []pubsub.Offset {
			offsets := []pubsub.Offset{}
			for m, err := range r.topic.Retained(ctx, from) {
				require.NoError(r, err)
				offsets = append(offsets, m.Offset)
			}
			return offsets
		}
		r.publishKeys(10, "old")
		time.Sleep(testrun.Size(time.Minute, time.Hour, time.Hour))
		later := time.Now()
		_, err := idle.Publish(ctx, "its key sorts before the others")
		require.NoError(r, err)
		require.NoError(r, r.client.Update(ctx, func(tx *client.Tx) error {
			for i := range 9 {
				require.NoError(r, r.topic.PublishTx(tx, "one commit", pubsub.Key(fmt.Sprint(i))))
			}
			return nil
		}))
		all := read(pubsub.Earliest())
		require.Len(r, all, 20)
		require.True(r, slices.IsSortedFunc(all, pubsub.Offset.Compare))
		require.Equal(r, all[10:], read(pubsub.Since(later)))
		require.Empty(r, read(pubsub.Latest()))

		const at = 12
		require.NoError(r, r.group.Seek(ctx, pubsub.After(all[at])))
		for i, o := range all {
			require.Equal(r, all[i+1:], read(pubsub.After(o)))
			skipped, added, err := r.group.PreviewSeek(ctx, pubsub.After(o))
			require.NoError(r, err)
			require.Equal(r, [2]int{max(i-at, 0), max(at-i, 0)}, [2]int{int(skipped), int(added)}, "to %s", o)
		}
		require.EqualValues(r, len(all)-at-1, r.lag().Messages, "the group has not moved")
	})
}
