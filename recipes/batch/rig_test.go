package batch_test

import (
	"context"
	"iter"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const namespace = "shop/"

// rig has the set "albums" and the queue "resize" on one member, in virtual time.
type rig struct {
	t       *testing.T
	ctx     context.Context
	member  *fixture.Member
	c       *client.Client
	traffic fixture.Traffic
	log     logtest.Recorder
	set     *batch.Set[string]
	q       *queue.Queue[int]
	ended   chan batch.Ended[string] // from the follow-ups of run
}

func inBubble(t *testing.T, f func(*testing.T, *rig), changes ...func(*server.Config)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		r := &rig{t: t, ctx: ctx, member: fixture.Start(t, changes...), ended: make(chan batch.Ended[string], 1000)}
		conf := r.traffic.Config()
		conf.Namespace = namespace
		conf.Logger = r.log.Logger(slog.LevelWarn)
		r.c, _ = r.member.ClientWith(conf)
		r.open()
		r.q = must(queue.Open[int](ctx, r.c, "resize", queue.WithShards(2)))
		f(t, r)
	})
}

func (r *rig) open(opts ...batch.Option) {
	r.set = must(batch.Open[string](r.ctx, r.c, "albums", opts...))
}

// items returns jobs with the keys and values 0 to n-1.
func items(n int) []batch.Item[int] {
	all := make([]batch.Item[int], n)
	for i := range all {
		all[i] = batch.Item[int]{Key: strconv.Itoa(i), Value: i}
	}
	return all
}

func (r *rig) tryStart(id string, jobs ...batch.Item[int]) error {
	return r.set.Start(r.ctx, id, "data of "+id, func(b *batch.Batch) error { return batch.AddAll(r.ctx, b, r.q, jobs...) })
}

func (r *rig) start(id string, jobs ...batch.Item[int]) {
	r.t.Helper()
	require.NoError(r.t, r.tryStart(id, jobs...))
}

func (r *rig) background(f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var wg sync.WaitGroup
	wg.Go(func() { assert.NoError(r.t, f(ctx)) })
	stop = func() {
		cancel()
		wg.Wait()
	}
	r.t.Cleanup(stop)
	return stop
}

func (r *rig) work(h queue.Handler[int]) (stop func()) {
	q := r.q
	return r.background(func(ctx context.Context) error { return q.Run(ctx, h) })
}

func succeed(context.Context, *queue.Job[int]) error { return nil }

func (r *rig) runWith(f batch.FollowUp[string]) (stop func()) {
	set := r.set
	return r.background(func(ctx context.Context) error { return set.Run(ctx, f) })
}

func (r *rig) run() (stop func()) {
	handler := func(success bool) queue.Handler[batch.Ended[string]] {
		return func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			assert.Equal(r.t, success, j.Value.Err() == nil)
			r.ended <- j.Value
			return nil
		}
	}
	return r.runWith(batch.FollowUp[string]{OnSuccess: handler(true), OnFailure: handler(false)})
}

func (r *rig) followUp() batch.Ended[string] {
	r.t.Helper()
	select {
	case e := <-r.ended:
		return e
	case <-r.ctx.Done():
		r.t.Fatalf("no follow-up; the log has:\n%s", &r.log)
		return batch.Ended[string]{}
	}
}

type counts struct{ pending, succeeded, failed int }

func countsOf(s batch.Status) counts { return counts{s.Pending, s.Succeeded, s.Failed} }

func (r *rig) counts(id string) counts { return countsOf(must(r.set.Status(r.ctx, id))) }

func (r *rig) reasons(id string) map[batch.Reason]int {
	reasons := make(map[batch.Reason]int)
	for _, f := range collect(r.set.Failures(r.ctx, id)) {
		reasons[f.Reason]++
	}
	return reasons
}

func (r *rig) keys(prefix string) (keys []string) {
	for _, kv := range must(r.c.Get(r.ctx, prefix, client.Prefix(), client.KeysOnly())).KVs {
		keys = append(keys, kv.Key)
	}
	return keys
}

func (r *rig) revision() client.Revision { return must(r.c.Get(r.ctx, "revision")).Revision }

func collect[T any](seq iter.Seq2[T, error]) (all []T) {
	for v, err := range seq {
		all = append(all, must(v, err))
	}
	return all
}
