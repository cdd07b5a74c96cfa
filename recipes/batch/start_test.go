package batch_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errCrash = errors.New("crash")

// startHalf adds jobs, and does not seal the batch.
func (r *rig) startHalf(id string, n int) {
	err := r.set.Start(r.ctx, id, "first data", func(b *batch.Batch) error {
		require.NoError(r.t, batch.AddAll(r.ctx, b, r.q, items(n)...))
		return errCrash
	})
	require.Equal(r.t, errCrash, err)
}

// Guarantee of recipes/batch: One follow-up.
func TestRepeatedStartAddsTheRest(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		r.work(succeed)
		r.startHalf("a", 40)
		r.startHalf("a", 40)
		time.Sleep(10 * time.Second)
		require.Empty(t, r.log.String())
		require.Empty(t, r.ended)
		require.Equal(t, counts{succeeded: 40}, r.counts("a"))

		require.ErrorIs(t, r.tryStart("a", items(100)...), batch.ErrInvalid, "other data")
		require.NoError(t, r.set.Start(r.ctx, "a", "first data", func(b *batch.Batch) error {
			return batch.AddAll(r.ctx, b, r.q, append(items(100), items(100)[99])...)
		}))
		ended := r.followUp()
		require.Equal(t, "first data", ended.Data)
		require.Equal(t, counts{succeeded: 100}, countsOf(ended.Status))
		require.Equal(t, ended.Status, must(r.set.Wait(r.ctx, "a")))

		require.ErrorIs(t, r.set.Start(r.ctx, "a", "first data", func(*batch.Batch) error { return errCrash }), batch.ErrExists)
		time.Sleep(10 * time.Second)
		require.Empty(t, r.ended)
	})
}

func TestStartSucceedsIfAnotherHasSealed(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.ctx = asOneJob(r.ctx)
		require.NoError(t, r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
			r.start("a", items(2)...)
			require.ErrorIs(t, batch.AddAll(r.ctx, b, r.q, items(2)...), batch.ErrClosed)
			return errors.New("could not add")
		}))
		require.Equal(t, counts{pending: 2}, r.counts("a"))
	})
}

func TestIgnoredErrorPreventsTheSeal(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		err := r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
			_ = batch.Add(r.ctx, b, r.q, "urgent", 1, queue.Priority(5))
			return batch.Add(r.ctx, b, r.q, "plain", 2)
		})
		require.ErrorIs(t, err, queue.ErrOption)
		require.ErrorContains(t, err, `job "urgent"`)
		require.False(t, must(r.set.Status(r.ctx, "a")).Sealed)
	})
}

// Guarantee of recipes/batch: One follow-up.
func TestUnsealedBatchIsLoggedAndAbandoned(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		r.work(succeed)
		r.open(batch.WithSealTimeout(6 * time.Minute))
		r.startHalf("a", 2)
		time.Sleep(4 * time.Minute)
		require.Empty(t, r.log.String())

		ended := r.followUp()
		require.True(t, ended.Abandoned)
		require.ErrorIs(t, ended.Err(), batch.ErrFailed)
		require.WithinDuration(t, ended.Started.Add(6*time.Minute), ended.Ended, 5*time.Second)
		require.NotEmpty(t, r.log.Lines("batch is not sealed"))
		require.Len(t, r.log.Lines("batch was abandoned"), 1)
		require.ErrorIs(t, r.tryStart("a"), batch.ErrExists)
	})
}

func TestBadArgumentsStoreNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		open := func(name string, opts ...batch.Option) error {
			_, err := batch.Open[int](r.ctx, r.c, name, opts...)
			return err
		}
		none := func(*batch.Batch) error { return nil }
		before := r.revision()
		for text, err := range map[string]error{
			`the name "" has 0 bytes; must be 1 to 251`: open(""),
			"has 252 bytes":                     open(strings.Repeat("n", 252)),
			`the segment "x"`:                   open("a/x/b"),
			"WithKeep(0s) must be positive":     open("a", batch.WithKeep(0)),
			"WithSealTimeout(-1s)":              open("a", batch.WithSealTimeout(-time.Second)),
			"an option is nil":                  open("a", nil),
			"has 4097 bytes; must be 1 to 4096": r.tryStart(strings.Repeat("i", 4097)),
			`the ID "\xff" must be valid UTF-8`: r.tryStart("\xff"),
			`the ID "" has 0 bytes`:             r.set.Cancel(r.ctx, ""),
			"adds the jobs is nil":              r.set.Start(r.ctx, "a", "", nil),
			"65537 bytes as JSON":               r.set.Start(r.ctx, "a", strings.Repeat("d", 65535), none),
			"must encode as JSON":               must(batch.Open[float64](r.ctx, r.c, "albums")).Start(r.ctx, "a", math.NaN(), none),
			"must decode":                       must(batch.Open[error](r.ctx, r.c, "albums")).Start(r.ctx, "a", errCrash, none),
			"must both be set":                  r.set.Run(r.ctx, batch.FollowUp[string]{}),
			"must come from Start or Of":        batch.Add(r.ctx, nil, r.q, "k", 1),
		} {
			require.ErrorIs(t, err, batch.ErrInvalid, text)
			require.ErrorContains(t, err, text)
			require.Less(t, len(err.Error()), 400)
		}
		_, err := batch.OpenExisting(r.ctx, r.c, "typo")
		require.ErrorIs(t, err, batch.ErrNotFound)
		_, err = r.set.Wait(r.ctx, "typo")
		require.ErrorIs(t, err, batch.ErrNotFound)
		require.ErrorIs(t, batch.Add(r.ctx, r.set.Of(queue.NewJob(1).RawJob), r.q, "k", 1), batch.ErrNotFound)
		require.Equal(t, before, r.revision())
	})
}

func TestBadJobsAreNotAdded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		elsewhere := must(queue.Open[int](r.ctx, r.c.Namespace("other/"), "resize"))
		foreign := must(queue.Open[int](r.ctx, r.member.Client().Namespace(namespace), "resize"))
		err := r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
			before := r.revision()
			for text, err := range map[string]error{
				`the key "" has 0 bytes`: batch.AddAll(r.ctx, b, r.q, append(items(100), batch.Item[int]{})...),
				"has 4097 bytes":         batch.Add(r.ctx, b, r.q, strings.Repeat("k", 4097), 1),
				"the queue is nil":       batch.Add(r.ctx, b, nil, "k", 1),
				`of job "k" is nil`:      batch.Add(r.ctx, b, r.q, "k", 1, nil),
				"the same namespace":     batch.Add(r.ctx, b, elsewhere, "k", 1),
				"the same client":        batch.Add(r.ctx, b, foreign, "k", 1),
			} {
				require.ErrorIs(t, err, batch.ErrInvalid, text)
				require.ErrorContains(t, err, text)
			}
			require.Equal(t, before, r.revision())
			return nil
		})
		require.ErrorIs(t, err, batch.ErrInvalid)
	})
}

func TestAnyTextIsAnIDOrAKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		id := "a/b%2F+\x00\n<é>" + strings.Repeat("\x01", 4000)
		keys := []string{"\xff", "\xfe", "a/b", "p", "\x00"}
		for i := range testrun.Size(2, 130, 130) {
			keys = append(keys, strings.Repeat("\x01", 4096-i))
		}
		var jobs []batch.Item[int]
		for _, key := range keys {
			jobs = append(jobs, batch.Item[int]{Key: key})
		}
		r.start(id, jobs...)
		r.work(func(_ context.Context, j *queue.Job[int]) error {
			assert.Equal(t, id, r.set.Of(j.RawJob).ID())
			return queue.Discard(errors.New(strings.Repeat("€", 100)))
		})
		time.Sleep(time.Second)
		r.run()
		require.Equal(t, id, r.followUp().ID)
		var failed []string
		for _, f := range collect(r.set.Failures(r.ctx, id)) {
			failed = append(failed, f.Key)
			require.Equal(t, strings.Repeat("€", 85), f.Error)
		}
		require.ElementsMatch(t, keys, failed)
	})
}

func TestAddAllFitsItsTransactions(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		unique := items(70)
		for i, it := range unique {
			unique[i].Opts = []queue.EnqueueOption{queue.Unique(it.Key)}
		}
		var large []batch.Item[string]
		for _, it := range items(5) {
			large = append(large, batch.Item[string]{Key: it.Key, Value: strings.Repeat("v", 600<<10)})
		}
		texts := must(queue.Open[string](r.ctx, r.c, "texts"))
		require.NoError(t, r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
			return errors.Join(batch.AddAll(r.ctx, b, r.q, unique...), batch.AddAll(r.ctx, b, texts, large...))
		}))
		require.Equal(t, counts{pending: 75}, r.counts("a"))
		require.ErrorIs(t, r.tryStart("b", unique...), queue.ErrDuplicate)
	})
}

func TestFullQueueMakesOnlyTheProducerWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.q = must(queue.Open[int](r.ctx, r.c, "resize", queue.WithMaxLength(5)))
		r.work(func(ctx context.Context, j *queue.Job[int]) error {
			time.Sleep(5 * time.Second)
			if j.Value == 0 {
				assert.ErrorIs(t, batch.Add(ctx, r.set.Of(j.RawJob), r.q, "child", -1), queue.ErrFull)
			}
			time.Sleep(5 * time.Second)
			return nil
		})
		r.start("a", items(18)...)
		require.Equal(t, counts{succeeded: 18}, countsOf(must(r.set.Wait(r.ctx, "a"))))
		require.Empty(t, r.log.String())
	})
}

func TestProducerThatFindsNoRoomLogsTheQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.q = must(queue.Open[int](r.ctx, r.c, "resize", queue.WithMaxLength(1)))
		must(r.q.Enqueue(r.ctx, -1))
		r.work(func(ctx context.Context, _ *queue.Job[int]) error {
			return r.set.Start(ctx, "a", "", func(b *batch.Batch) error { return batch.Add(ctx, b, r.q, "child", 1) })
		})
		time.Sleep(90 * time.Second)
		lines := r.log.Lines("batch waits for room")
		require.Len(t, lines, 1)
		require.Contains(t, lines[0], "queue=resize")
		require.Contains(t, lines[0], "WithMaxLength")
	})
}

// Guarantee of recipes/batch: Added jobs.
func TestHandlersExtendTheirBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		pages := items(50)
		r.work(func(ctx context.Context, j *queue.Job[int]) error {
			time.Sleep(time.Second)
			return batch.AddAll(ctx, r.set.Of(j.RawJob), r.q, pages[0], pages[(2*j.Value+1)%50], pages[(2*j.Value+2)%50])
		})
		r.start("a", pages[0])
		require.Equal(t, counts{succeeded: 50}, countsOf(must(r.set.Wait(r.ctx, "a"))))
		require.Empty(t, r.log.String())
	})
}

func TestJobCannotExtendALaterBatchWithItsID(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.open(batch.WithKeep(time.Second))
		batches := make(chan *batch.Batch, 1)
		r.work(func(_ context.Context, j *queue.Job[int]) error {
			batches <- r.set.Of(j.RawJob)
			return nil
		})
		r.run()
		r.start("a", items(1)...)
		r.followUp()
		old := <-batches
		require.ErrorIs(t, batch.Add(r.ctx, old, r.q, "late", 1), batch.ErrClosed)
		time.Sleep(11 * time.Second)
		r.startHalf("a", 0)
		require.ErrorIs(t, batch.Add(r.ctx, old, r.q, "late", 1), batch.ErrClosed)
	})
}

func TestRepeatedAddAllowsTheSeal(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		ended, cancel := context.WithCancel(r.ctx)
		cancel()
		failThenAdd := func(n int) error {
			return r.set.Start(r.ctx, "a", "", func(b *batch.Batch) error {
				require.Error(t, batch.AddAll(ended, b, r.q, items(3)...))
				return batch.AddAll(r.ctx, b, r.q, items(n)...)
			})
		}
		require.ErrorIs(t, failThenAdd(2), context.Canceled)
		require.NoError(t, failThenAdd(3))
	})
}

func TestHeaderCannotOverwriteThatOfTheBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		err := r.tryStart("a", batch.Item[int]{Key: "0", Opts: []queue.EnqueueOption{queue.Header("latchkey-batch\x00", "")}})
		require.ErrorIs(t, err, queue.ErrOption)
		require.Zero(t, must(r.q.Stats(r.ctx)).Ready)
	})
}
