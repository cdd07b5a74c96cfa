package outage

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// patience is every real-time limit in this file.
const patience = 2 * time.Minute

// failover is three members on TCP, in real time. On a busy machine they can elect at any moment, so a test repeats a
// write whose outcome is uncertain.
type failover struct {
	t       *testing.T
	ctx     context.Context
	cluster *servertest.Cluster
	a, b    *client.Client
	running sync.WaitGroup
}

func newFailover(t *testing.T) *failover {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	f := &failover{t: t, ctx: ctx}
	f.cluster = servertest.Three(t, func(c *server.Config) { c.Checks.StallTimeout = patience })
	conf := client.Config{DialTimeout: patience, RequestTimeout: patience, SessionTTL: patience}
	f.a = fixture.NewClient(t, f.cluster.Endpoints(), conf)
	f.b = fixture.NewClient(t, f.cluster.Endpoints(), conf)
	t.Cleanup(f.running.Wait)
	return f
}

// killLeader returns when another member leads.
func (f *failover) killLeader() {
	f.cluster.Kill(f.cluster.Leader())
	f.cluster.Leader()
}

// must repeats call while its error is transient.
func must[T any](f *failover, call func() (T, error)) T {
	f.t.Helper()
	result, err := repeat(f.ctx, call)
	require.NoError(f.t, err)
	return result
}

// mustDo is must for a call without a result.
func (f *failover) mustDo(call func(context.Context) error) {
	f.t.Helper()
	must(f, func() (struct{}, error) { return struct{}{}, call(f.ctx) })
}

// start runs call on a goroutine that ends with the test.
func (f *failover) start(call func(context.Context) error) <-chan error {
	done := make(chan error, 1)
	f.running.Go(func() { done <- call(f.ctx) })
	return done
}

// awaitWaiter returns when a second key has joined that of the holder.
func (f *failover) awaitWaiter(holder string) {
	for ev, err := range f.a.Watch(f.ctx, name+"/", client.Prefix(), client.FromRevision(1)) {
		require.NoError(f.t, err)
		if ev.KV.Key != holder {
			return
		}
	}
}

// passThroughFailover sends one value before the leader's death and one after it. One call of consume must get both.
func (f *failover) passThroughFailover(send func(string) error, consume func(context.Context, func(string)) error) {
	values := make(chan string)
	ended := f.start(func(ctx context.Context) error {
		return consume(ctx, func(value string) {
			select {
			case values <- value:
			case <-ctx.Done():
			}
		})
	})
	f.mustDo(func(context.Context) error { return send("before") })
	f.killLeader()
	f.mustDo(func(context.Context) error { return send("after") })
	missing := map[string]bool{"before": true, "after": true}
	for len(missing) > 0 {
		select {
		case value := <-values:
			delete(missing, value)
		case err := <-ended:
			f.t.Fatalf("the consumer ended without %v: %v", missing, err)
		}
	}
}

func TestLockThroughFailover(t *testing.T) {
	f := newFailover(t)
	first, err := lock.New(f.a, name).Acquire(f.ctx)
	require.NoError(t, err)
	var second *lock.Held
	acquired := f.start(func(ctx context.Context) (err error) {
		second, err = lock.New(f.b, name).Acquire(ctx)
		return err
	})
	f.awaitWaiter(first.Key())

	f.killLeader()
	require.True(t, first.Valid())
	require.Empty(t, acquired, "two holders")
	f.mustDo(first.Release)
	require.NoError(t, <-acquired)
	require.Greater(t, second.Token(), first.Token())
	f.mustDo(second.Release) // or Close would wait for the stop time
}

func TestElectionThroughFailover(t *testing.T) {
	f := newFailover(t)
	first, err := election.New[string](f.a, name).Campaign(f.ctx, "a")
	require.NoError(t, err)
	var second *election.Leadership[string]
	elected := f.start(func(ctx context.Context) (err error) {
		second, err = election.New[string](f.b, name).Campaign(ctx, "b")
		return err
	})
	f.awaitWaiter(first.Key())

	f.killLeader()
	require.True(t, first.Valid())
	require.Empty(t, elected, "two leaders")
	f.mustDo(first.Resign)
	require.NoError(t, <-elected)
	require.Greater(t, second.Term(), first.Term())
	f.mustDo(second.Resign) // or Close would wait for the stop time
}

func TestQueueThroughFailover(t *testing.T) {
	f := newFailover(t)
	producer := must(f, func() (*queue.Queue[string], error) { return queue.Open[string](f.ctx, f.a, name) })
	worker := must(f, func() (*queue.Queue[string], error) { return queue.Open[string](f.ctx, f.b, name) })
	f.passThroughFailover(func(value string) error {
		_, err := producer.Enqueue(f.ctx, value)
		return err
	}, func(ctx context.Context, got func(string)) error {
		return worker.Run(ctx, func(_ context.Context, j *queue.Job[string]) error {
			got(j.Value)
			return nil
		})
	})
}

func TestTopicThroughFailover(t *testing.T) {
	f := newFailover(t)
	open := func(c *client.Client) *pubsub.Topic[string] {
		return must(f, func() (*pubsub.Topic[string], error) {
			return pubsub.Open[string](f.ctx, c, name, pubsub.MaxAge(time.Hour))
		})
	}
	publisher := open(f.a)
	subscriber := open(f.b)
	f.passThroughFailover(func(value string) error {
		_, err := publisher.Publish(f.ctx, value)
		return err
	}, func(ctx context.Context, got func(string)) error {
		return each(subscriber.Subscribe(ctx, pubsub.Earliest()), func(m *pubsub.Msg[string]) { got(m.Value) })
	})
}

func TestGateThroughFailover(t *testing.T) {
	f := newFailover(t)
	gate := barrier.NewGate(f.a, name)
	f.mustDo(gate.Hold)
	passed := f.start(barrier.NewGate(f.b, name).Wait)

	f.killLeader()
	require.True(t, must(f, func() (bool, error) { return gate.Closed(f.ctx) }))
	require.Empty(t, passed, "the gate is closed")
	f.mustDo(gate.Open)
	require.NoError(t, <-passed)
}

// The leader dies while the batch is being filled, and its first job may already be counted.
func TestBatchThroughFailover(t *testing.T) {
	f := newFailover(t)
	set := must(f, func() (*batch.Set[string], error) { return batch.Open[string](f.ctx, f.a, name) })
	jobs := must(f, func() (*queue.Queue[string], error) { return queue.Open[string](f.ctx, f.a, name) })
	followed, report := context.WithCancel(f.ctx)
	defer report()
	f.start(func(ctx context.Context) error { return runQueue(ctx, f.b, func(string) {}) })
	ended := f.start(func(ctx context.Context) error { return runBatches(ctx, f.b, func(string) { report() }) })

	killLeader := sync.OnceFunc(f.killLeader)
	f.mustDo(func(ctx context.Context) error {
		err := set.Start(ctx, "id", "", func(b *batch.Batch) error {
			if err := batch.Add(ctx, b, jobs, "before", ""); err != nil {
				return err
			}
			killLeader()
			return batch.Add(ctx, b, jobs, "after", "")
		})
		if errors.Is(err, batch.ErrExists) { // an earlier call has sealed it
			return nil
		}
		return err
	})
	select {
	case <-followed.Done():
	case err := <-ended:
		t.Fatalf("Run ended without the follow-up: %v", err)
	}
	status, err := set.Wait(f.ctx, "id")
	require.NoError(t, err)
	require.Equal(t, 2, status.Succeeded)
}

// The next leader knows the permits that were taken. The burst has room for those that a lost response can cost.
func TestRateThroughFailover(t *testing.T) {
	const burst, key = 100, "tenant"
	f := newFailover(t)
	a := rate.New(f.a, name, rate.Every(time.Hour), burst)
	b := rate.New(f.b, name, rate.Every(time.Hour), burst)
	require.NoError(t, a.Wait(f.ctx, key))
	f.killLeader()
	require.NoError(t, a.Wait(f.ctx, key))
	_, err := repeat(f.ctx, func() (struct{}, error) { return struct{}{}, b.AllowN(f.ctx, key, burst-1) })
	require.ErrorIs(t, err, rate.ErrLimited)
}
