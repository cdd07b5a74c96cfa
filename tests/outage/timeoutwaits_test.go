package outage

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// waitFunc is a call that lasts until ctx ends.
type waitFunc = func(ctx context.Context) error

// timedWait is one row of TestTimeoutSaysWhetherTheClusterWasAway.
type timedWait struct {
	name    string
	prepare func(s waitStage) waitFunc
	// says is in the text of a timeout on a healthy cluster.
	says string
	// clusterOnly marks a call that waits for nothing but the cluster, and so has no timeout on a healthy one.
	clusterOnly bool
	// uncertain marks a call whose timeout may match client.ErrUncertain.
	uncertain bool
	// leaves marks a call that deletes its keys before it returns, unless the cluster is away. One that drains always tries.
	leaves, drains bool
}

// waitStage is the namespace of one row. The client c waits, and other is in its way.
type waitStage struct {
	t        *testing.T
	ctx      context.Context
	c, other *client.Client
}

// got returns the result of a call that must succeed. It panics otherwise, which ends the test.
func got[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func failureOf[T any](call func(context.Context) (T, error)) waitFunc {
	return func(ctx context.Context) error {
		_, err := call(ctx)
		return err
	}
}

func endOf[T any](stream func(context.Context) iter.Seq2[T, error]) waitFunc {
	return func(ctx context.Context) error { return each(stream(ctx), func(T) {}) }
}

func (s waitStage) queue(c *client.Client, opts ...queue.Option) *queue.Queue[string] {
	return got(queue.Open[string](s.ctx, c, name, append(opts, queue.WithShards(1))...))
}

func (s waitStage) topic() *pubsub.Topic[string] {
	return got(pubsub.Open[string](s.ctx, s.c, name, pubsub.MaxAge(time.Hour), pubsub.WithPartitions(1)))
}

func (s waitStage) cache() *cache.Cache[string] {
	values := got(cache.New[string](s.c, "values/"))
	s.t.Cleanup(func() { _ = values.Close() })
	return values
}

func (s waitStage) provider() *discovery.Provider[string] {
	p := discovery.NewProvider(s.c, name, discovery.RoundRobin[string]())
	s.t.Cleanup(func() { p.Close() })
	return p
}

// batches returns a set whose batch has a job that no worker takes.
func (s waitStage) batches() *batch.Set[string] {
	set, q := got(batch.Open[string](s.ctx, s.c, "set")), s.queue(s.c)
	require.NoError(s.t, set.Start(s.ctx, name, "", func(b *batch.Batch) error { return batch.Add(s.ctx, b, q, "a", "") }))
	return set
}

var alice = lock.WithOwner("alice")

var timedWaits = []timedWait{
	{name: "Lock.Acquire", says: `the lock is held by "alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.New(s.other, name, alice).Acquire(s.ctx))
		return failureOf(lock.New(s.c, name).Acquire)
	}},
	{name: "Lock.Acquire in one process", says: "another goroutine", prepare: func(s waitStage) waitFunc {
		got(lock.New(s.c, name).Acquire(s.ctx))
		return failureOf(lock.New(s.c, name).Acquire)
	}},
	{name: "Lock.OncePer", says: `"alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.New(s.other, name, alice).Acquire(s.ctx))
		return func(ctx context.Context) error { return lock.New(s.c, name).OncePer(time.Hour).Do(ctx, nil) }
	}},
	{name: "AcquireAll", says: `"alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.New(s.other, "b", alice).Acquire(s.ctx))
		return failureOf(func(ctx context.Context) (*lock.HeldSet, error) { return lock.AcquireAll(ctx, s.c, []string{"a", "b"}) })
	}},
	{name: "RWLock.RLock", says: `"alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.NewRW(s.other, name, alice).Lock(s.ctx))
		return failureOf(lock.NewRW(s.c, name).RLock)
	}},
	{name: "RWLock.Lock", says: `"alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.NewRW(s.other, name, alice).RLock(s.ctx))
		return failureOf(lock.NewRW(s.c, name).Lock)
	}},
	{name: "Upgrade", uncertain: true, prepare: func(s waitStage) waitFunc {
		got(lock.NewRW(s.other, name).RLock(s.ctx))
		return failureOf(got(lock.NewRW(s.c, name).ULock(s.ctx)).Upgrade)
	}},
	{name: "Semaphore.Acquire", says: `"alice"`, prepare: func(s waitStage) waitFunc {
		got(lock.NewSemaphore(s.other, name, 1, alice).Acquire(s.ctx, 1))
		return func(ctx context.Context) error { return lock.NewSemaphore(s.c, name, 1).Do(ctx, 1, nil) }
	}},
	{name: "lock.Break", uncertain: true, prepare: func(s waitStage) waitFunc {
		slow := fixture.NewClient(s.t, s.other.Endpoints(), client.Config{SessionTTL: time.Minute, SessionStopTime: 10 * time.Second})
		held := got(lock.New(slow.Namespace(s.other.Prefix()), name).Acquire(s.ctx))
		return func(ctx context.Context) error { return lock.Break(ctx, s.c, name, held.Token()) }
	}},
	{name: "lock.Watch", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[lock.Info, error] { return lock.Watch(ctx, s.c, name) })
	}},

	{name: "Election.Campaign", says: "another candidate", prepare: func(s waitStage) waitFunc {
		got(election.New[string](s.other, name).Campaign(s.ctx, ""))
		return failureOf(func(ctx context.Context) (*election.Leadership[string], error) {
			return election.New[string](s.c, name).Campaign(ctx, "")
		})
	}},
	{name: "Election.Run", prepare: func(s waitStage) waitFunc {
		got(election.New[string](s.other, name).Campaign(s.ctx, ""))
		return func(ctx context.Context) error { return election.New[string](s.c, name).Run(ctx, "", nil) }
	}},
	{name: "Election.Observe", prepare: func(s waitStage) waitFunc { return endOf(election.New[string](s.c, name).Observe) }},
	{name: "Election.RequestStepDown", uncertain: true, prepare: func(s waitStage) waitFunc {
		got(election.New[string](s.other, name).Campaign(s.ctx, ""))
		return func(ctx context.Context) error { return election.New[string](s.c, name).RequestStepDown(ctx, "") }
	}},
	{name: "Election.RequestHandOver", uncertain: true, prepare: func(s waitStage) waitFunc {
		got(election.New[string](s.other, name).Campaign(s.ctx, ""))
		return func(ctx context.Context) error { return election.New[string](s.c, name).RequestHandOver(ctx, "", "") }
	}},

	{name: "Gate.Wait", prepare: func(s waitStage) waitFunc {
		require.NoError(s.t, barrier.NewGate(s.other, name).Hold(s.ctx))
		return barrier.NewGate(s.c, name).Wait
	}},
	{name: "Latch.Wait", prepare: func(s waitStage) waitFunc {
		got(barrier.NewLatch(s.other, name).Init(s.ctx, 1))
		return barrier.NewLatch(s.c, name).Wait
	}},
	{name: "Double.Enter", drains: true, prepare: func(s waitStage) waitFunc { return failureOf(barrier.NewDouble(s.c, name, 2).Enter) }},
	{name: "Inside.Leave", uncertain: true, prepare: func(s waitStage) waitFunc {
		go func() { _, _ = barrier.NewDouble(s.other, name, 2).Enter(s.ctx) }()
		return got(barrier.NewDouble(s.c, name, 2).Enter(s.ctx)).Leave
	}},
	{name: "Cyclic.Join", clusterOnly: true, prepare: func(s waitStage) waitFunc { return failureOf(barrier.NewCyclic(s.c, name, 2).Join) }},
	{name: "Party.Await", uncertain: true, prepare: func(s waitStage) waitFunc {
		go func() { _, _ = barrier.NewCyclic(s.other, name, 2).Join(s.ctx) }()
		return failureOf(got(barrier.NewCyclic(s.c, name, 2).Join(s.ctx)).Await)
	}},
	{name: "Phaser.AwaitAdvance", prepare: func(s waitStage) waitFunc {
		got(barrier.NewPhaser(s.other, name).Register(s.ctx))
		return failureOf(func(ctx context.Context) (uint64, error) { return barrier.NewPhaser(s.c, name).AwaitAdvance(ctx, 0) })
	}},
	{name: "Phaser.Register", clusterOnly: true, prepare: func(s waitStage) waitFunc {
		return failureOf(barrier.NewPhaser(s.c, name).Register)
	}},
	{name: "Registered.Arrive", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		return failureOf(got(barrier.NewPhaser(s.c, name).Register(s.ctx)).Arrive)
	}},

	{name: "Queue.Receive", leaves: true, prepare: func(s waitStage) waitFunc {
		q := s.queue(s.c)
		return func(ctx context.Context) error {
			_, _, err := q.Receive(ctx, 1)
			return err
		}
	}},
	{name: "Queue.Jobs", drains: true, prepare: func(s waitStage) waitFunc {
		q := s.queue(s.c)
		return endOf(func(ctx context.Context) iter.Seq2[*queue.Delivery[string], error] { return q.Jobs(ctx) })
	}},
	{name: "Queue.Departures", prepare: func(s waitStage) waitFunc { return endOf(s.queue(s.c).Departures) }},
	{name: "Queue.Watch", prepare: func(s waitStage) waitFunc {
		q := s.queue(s.c)
		id := got(q.Enqueue(s.ctx, ""))
		return endOf(func(ctx context.Context) iter.Seq2[queue.Info, error] { return q.Watch(ctx, id) })
	}},
	{name: "Queue.Wait", prepare: func(s waitStage) waitFunc {
		q := s.queue(s.c)
		id := got(q.Enqueue(s.ctx, "", queue.KeepResult(time.Hour)))
		return failureOf(func(ctx context.Context) (queue.Result, error) { return q.Wait(ctx, id) })
	}},
	{name: "Enqueue with WaitForRoom", prepare: func(s waitStage) waitFunc {
		q := s.queue(s.c, queue.WithMaxLength(1))
		got(q.Enqueue(s.ctx, ""))
		return failureOf(func(ctx context.Context) (queue.ID, error) { return q.Enqueue(ctx, "", queue.WaitForRoom()) })
	}},
	{name: "Producer.Send", prepare: func(s waitStage) waitFunc {
		p, _ := s.blockedProducer()
		return failureOf(func(ctx context.Context) (*queue.Pending, error) { return p.Send(ctx, "") })
	}},
	{name: "Producer.Flush", uncertain: true, prepare: func(s waitStage) waitFunc {
		p, _ := s.blockedProducer()
		return p.Flush
	}},
	{name: "queue.Pending.Wait", uncertain: true, prepare: func(s waitStage) waitFunc {
		_, pending := s.blockedProducer()
		return failureOf(pending.Wait)
	}},

	{name: "Set.Wait", prepare: func(s waitStage) waitFunc {
		set := s.batches()
		return failureOf(func(ctx context.Context) (batch.Status, error) { return set.Wait(ctx, name) })
	}},
	{name: "Set.WaitFollowUp", prepare: func(s waitStage) waitFunc {
		set := s.batches()
		return failureOf(func(ctx context.Context) (batch.Status, error) { return set.WaitFollowUp(ctx, name) })
	}},
	{name: "batch.Add to a full queue", uncertain: true, prepare: func(s waitStage) waitFunc {
		set, q := got(batch.Open[string](s.ctx, s.c, "set")), s.queue(s.c, queue.WithMaxLength(1))
		got(q.Enqueue(s.ctx, ""))
		filling := make(chan *batch.Batch)
		go func() {
			_ = set.Start(s.ctx, name, "", func(b *batch.Batch) error {
				filling <- b
				<-s.ctx.Done()
				return s.ctx.Err()
			})
		}()
		b := <-filling
		return func(ctx context.Context) error { return batch.Add(ctx, b, q, "a", "") }
	}},

	{name: "Limiter.Wait", prepare: func(s waitStage) waitFunc {
		require.NoError(s.t, rate.New(s.other, name, 0.001, 1).Allow(s.ctx, ""))
		return func(ctx context.Context) error { return rate.New(s.c, name, 0.001, 1).Wait(ctx, "") }
	}},
	{name: "Int64.Watch", prepare: func(s waitStage) waitFunc { return endOf(counter.NewInt64(s.c, name).Watch) }},
	{name: "Sequence.Next", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		return failureOf(counter.NewSequence(s.c, name, 1).Next)
	}},

	{name: "discovery.Register", uncertain: true, prepare: func(s waitStage) waitFunc {
		in := discovery.Instance[string]{Service: name, ID: "a", Addr: "here"}
		got(discovery.Register(s.ctx, s.other, in))
		return failureOf(func(ctx context.Context) (*discovery.Registration[string], error) {
			return discovery.Register(ctx, s.c, in, discovery.WithWait())
		})
	}},
	{name: "discovery.Watch", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[discovery.Snapshot[string], error] {
			return discovery.Watch[string](ctx, s.c, name)
		})
	}},
	{name: "discovery.Losses", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[discovery.Instance[string], error] {
			return discovery.Losses[string](ctx, s.c, name)
		})
	}},
	{name: "Provider.Wait", prepare: func(s waitStage) waitFunc {
		p := s.provider()
		return func(ctx context.Context) error {
			return p.Wait(ctx, func([]discovery.Instance[string], bool) bool { return false })
		}
	}},
	{name: "Provider.Pick", clusterOnly: true, prepare: func(s waitStage) waitFunc {
		return func(ctx context.Context) error {
			_, _, err := s.provider().Pick(ctx)
			return err
		}
	}},
	{name: "membership.Join", uncertain: true, prepare: func(s waitStage) waitFunc {
		got(membership.Join(s.ctx, s.other, name, "a", ""))
		return failureOf(func(ctx context.Context) (*membership.Member[string], error) {
			return membership.Join(ctx, s.c, name, "a", "", membership.WithWait())
		})
	}},
	{name: "Member.Update", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		m := got(membership.Join(s.ctx, s.c, name, "a", ""))
		return func(ctx context.Context) error { return m.Update(ctx, "new") }
	}},
	{name: "membership.Members", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[membership.View[string], error] {
			return membership.Members[string](ctx, s.c, name)
		})
	}},

	{name: "Cache.WaitRev", prepare: func(s waitStage) waitFunc {
		values := s.cache()
		return func(ctx context.Context) error { return values.WaitRev(ctx, 1<<40) }
	}},
	{name: "Cache.Events", prepare: func(s waitStage) waitFunc { return endOf(s.cache().Events) }},
	{name: "Cache.Sync", clusterOnly: true, prepare: func(s waitStage) waitFunc { return s.cache().Sync }},
	{name: "Cache.WaitSynced", clusterOnly: true, prepare: func(s waitStage) waitFunc {
		return func(ctx context.Context) error { return s.cache().WaitSynced(ctx) }
	}},
	{name: "Persistent.Set", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		p := got(cache.NewPersistent(s.c, name, ""))
		return func(ctx context.Context) error { return p.Set(ctx, "new") }
	}},

	{name: "Topic.Subscribe", prepare: func(s waitStage) waitFunc {
		t := s.topic()
		return endOf(func(ctx context.Context) iter.Seq2[*pubsub.Msg[string], error] {
			return t.Subscribe(ctx, pubsub.Latest())
		})
	}},
	{name: "pubsub.Merge", prepare: func(s waitStage) waitFunc {
		t := s.topic()
		return endOf(func(ctx context.Context) iter.Seq2[*pubsub.Msg[string], error] {
			return pubsub.Merge(ctx, pubsub.Earliest(), t)
		})
	}},
	{name: "Group.Run", drains: true, prepare: func(s waitStage) waitFunc {
		g := s.topic().Group(name)
		return func(ctx context.Context) error {
			return g.Run(ctx, func(context.Context, *pubsub.Msg[string]) error { return nil })
		}
	}},
	{name: "Group.Batches", drains: true, prepare: func(s waitStage) waitFunc {
		g := s.topic().Group(name)
		return endOf(func(ctx context.Context) iter.Seq2[*pubsub.Batch[string], error] {
			return g.Batches(ctx, 1, time.Second)
		})
	}},
	{name: "Publisher.Flush", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		p := s.topic().Publisher()
		return func(ctx context.Context) error {
			got(p.Publish(ctx, ""))
			return p.Flush(ctx)
		}
	}},
	{name: "pubsub.Pending.Wait", clusterOnly: true, uncertain: true, prepare: func(s waitStage) waitFunc {
		p := s.topic().Publisher()
		return failureOf(func(ctx context.Context) (pubsub.Offset, error) { return got(p.Publish(ctx, "")).Wait(ctx) })
	}},

	{name: "Client.Watch", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[client.Event, error] { return s.c.Watch(ctx, name) })
	}},
	{name: "Client.WatchBatches", prepare: func(s waitStage) waitFunc {
		return endOf(func(ctx context.Context) iter.Seq2[client.WatchBatch, error] {
			return s.c.WatchBatches(ctx, name, client.FromRevision(1))
		})
	}},
}

// blockedProducer returns a producer whose only pending job waits for room in a full queue.
func (s waitStage) blockedProducer() (*queue.Producer[string], *queue.Pending) {
	q := s.queue(s.c, queue.WithMaxLength(1))
	got(q.Enqueue(s.ctx, ""))
	p := got(q.Producer(queue.WithPending(1)))
	return p, got(p.Send(s.ctx, "", queue.WaitForRoom()))
}
