package batch_test

import (
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestKnownKeyWithAnotherValueIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		handler queue.Handler[int]
		counts  counts
	}{
		"pending":   {func(context.Context, *queue.Job[int]) error { return queue.Snooze(time.Hour) }, counts{pending: 1}},
		"succeeded": {succeed, counts{succeeded: 1}},
		"failed":    {discardFirst, counts{failed: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.run()
				r.work(c.handler)
				r.startHalf("a", 1)
				time.Sleep(5 * time.Second)

				err := r.create("a", "first data", batch.Item[int]{Key: "0", Value: 100}, batch.Item[int]{Key: "1"})
				require.ErrorIs(t, err, batch.ErrInvalid)
				require.ErrorContains(t, err, `job "0"`)
				status := must(r.set.Status(r.ctx, "a"))
				require.False(t, status.Sealed)
				require.Equal(t, c.counts, countsOf(status))
				require.NoError(t, r.create("a", "first data", items(1)...))
			})
		})
	}
}

func TestOneFillCannotRepeatAKeyWithAnotherValue(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		other := batch.Item[int]{Key: "0", Value: 100}
		require.ErrorIs(t, r.create("a", "", items(1)[0], other), batch.ErrInvalid)
		require.NoError(t, r.set.Create(r.ctx, "a", "", func(b *batch.Batch) error {
			require.NoError(t, batch.AddAll(r.ctx, b, r.q, items(1)...))
			require.ErrorIs(t, batch.AddAll(r.ctx, b, r.q, other), batch.ErrInvalid)
			b.Skip("resize", "0")
			return nil
		}))
		require.Equal(t, counts{pending: 1}, r.counts("a"))
	})
}

func TestCreateWithOtherDataIsInvalid(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.startHalf("a", 1)
		before := r.revision()
		err := r.create("a", "second data", items(3)...)
		require.ErrorIs(t, err, batch.ErrInvalid)
		require.NotErrorIs(t, err, batch.ErrExists)
		require.ErrorContains(t, err, "other data")
		require.Equal(t, before, r.revision())
	})
}

// A crawler finds a page again at another depth, also before the producer adds it.
func TestValuesOfAHandlerAreNotCompared(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.work(func(ctx context.Context, j *queue.Job[int]) error {
			return batch.AddAll(ctx, r.set.Of(j.RawJob), r.q, batch.Item[int]{Key: "0", Value: 100}, batch.Item[int]{Key: "1", Value: 100})
		})
		r.startHalf("a", 1)
		time.Sleep(time.Second)
		require.NoError(t, r.create("a", "first data", items(2)...))
		require.Equal(t, counts{succeeded: 2}, countsOf(must(r.set.Wait(r.ctx, "a"))))
		require.Empty(t, r.log.String())
	})
}

// nonceCodec never encodes a value in the same way twice.
type nonceCodec struct{}

func (nonceCodec) Encode(v int) ([]byte, error) {
	return []byte(strconv.Itoa(v) + " " + rand.Text()), nil
}

func (nonceCodec) Decode(b []byte) (int, error) { return strconv.Atoi(strings.Fields(string(b))[0]) }

func TestValuesAreComparedBeforeTheCodec(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.q = must(queue.Open[int](r.ctx, r.c, "resize", queue.WithCodec[int](nonceCodec{})))
		r.startHalf("a", 2)
		require.NoError(t, r.create("a", "first data", items(2)...))
	})
}
