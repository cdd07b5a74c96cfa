//go:build integration

package careless

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// function is what runs while something is held. txn starts a transaction that commits only then; it is nil in a handler.
type function func(ctx context.Context, txn func() *client.GuardedTxn) error

// runner calls fn in a process, once or repeatedly.
type runner func(ctx context.Context, p *party, fn function) error

// holdTrait is something that a way to hold offers, and a careless function may need.
type holdTrait uint8

const (
	guards  holdTrait = 1 << iota // it is no handler: the function has a guarded transaction
	repeats                       // it goes on after a transient error
	endures                       // it goes on after any error
	nests                         // a nested call could only wait for itself
	leads                         // it steps down on request
	delays                        // after a crash, the next holder waits for the lock delay
	rejoins                       // its waiter joins the queue again after a short outage, and fails in a long one
)

// hold is a way to run a function in one process at a time.
type hold struct {
	name   string
	covers []string // the exported functions that it stands for
	traits holdTrait
	run    runner
	rival  runner       // what the second process calls, if not run
	feed   func(*party) // if set, it makes work for one call
}

var holds = []hold{
	{name: "Lock.Do", covers: []string{"lock.Lock.Do"}, traits: guards | nests | rejoins, run: doLock(0)},
	{name: "WithDelay", traits: guards | nests | delays | rejoins, run: doLock(0, lock.WithDelay(2*time.Minute))},
	{name: "WithReentrant", traits: guards | rejoins, run: doLock(0, lock.WithReentrant())},
	{name: "OncePer", traits: guards, run: doLock(time.Second)},
	{name: "DoAll", covers: []string{"lock.DoAll"}, traits: guards | nests | delays | rejoins, run: doAll},
	{name: "RWLock.Do", covers: []string{"lock.RWLock.Do"}, traits: guards | nests | rejoins, run: doWrite},
	{name: "RWLock.RDo", covers: []string{"lock.RWLock.RDo"}, traits: guards | rejoins, run: doRead, rival: doWrite},
	{name: "Semaphore.Do", covers: []string{"lock.Semaphore.Do"}, traits: guards | nests | rejoins, run: doPermit()},
	{name: "WithBarging", traits: guards | nests | rejoins, run: doPermit(lock.WithBarging())},
	{name: "Election.Run", covers: []string{"election.Election.Run"}, traits: guards | repeats | nests | leads, run: lead},
	{name: "Partitioner.Run", covers: []string{"membership.Partitioner.Run"}, traits: guards | repeats, run: share()},
	{name: "WithRetry", traits: guards | repeats | endures, run: share(membership.WithRetry())},
	{name: "WithAction", covers: []string{"barrier.WithAction"}, traits: guards, run: act},
	{name: "Queue.Run", run: handleJobs, feed: feedQueue},
	{name: "Queue.Jobs", run: loopOverJobs, feed: feedQueue},
	{name: "Group.Run", run: handleMessages, feed: feedTopic},
	{name: "Group.Batches", run: loopOverBatches, feed: feedTopic},
}

func doLock(period time.Duration, opts ...lock.Option) runner {
	return func(ctx context.Context, p *party, fn function) error {
		l := lock.New(p.client, name, opts...)
		if period > 0 {
			l = l.OncePer(period)
		}
		return l.Do(ctx, func(ctx context.Context, h *lock.Held) error { return fn(ctx, h.Txn) })
	}
}

func doAll(ctx context.Context, p *party, fn function) error {
	both := func(ctx context.Context, h *lock.HeldSet) error { return fn(ctx, h.Txn) }
	return lock.DoAll(ctx, p.client, []string{name, "zone"}, both, lock.WithDelay(2*time.Minute))
}

func doWrite(ctx context.Context, p *party, fn function) error {
	return lock.NewRW(p.client, name).Do(ctx, func(ctx context.Context, h *lock.WriteHeld) error { return fn(ctx, h.Txn) })
}

func doRead(ctx context.Context, p *party, fn function) error {
	return lock.NewRW(p.client, name).RDo(ctx, func(ctx context.Context, h *lock.Held) error { return fn(ctx, h.Txn) })
}

func doPermit(opts ...lock.Option) runner {
	return func(ctx context.Context, p *party, fn function) error {
		sem := lock.NewSemaphore(p.client, name, 1, opts...)
		return sem.Do(ctx, 1, func(ctx context.Context, h *lock.Permit) error { return fn(ctx, h.Txn) })
	}
}

func (p *party) election() *election.Election[string] {
	return election.New[string](p.client, name, p.candidacy...)
}

func lead(ctx context.Context, p *party, fn function) error {
	return p.election().Run(ctx, p.id, func(ctx context.Context, l *election.Leadership[string]) error { return fn(ctx, l.Txn) })
}

func share(opts ...membership.Option) runner {
	return func(ctx context.Context, p *party, fn function) error {
		m, err := membership.Join(ctx, p.client, "team", p.id, 0, opts...)
		if err != nil {
			return err
		}
		defer func() { _ = m.Leave(ctx) }() // it goes on in the background
		return membership.NewPartitioner(m, []string{name}).Run(ctx, func(ctx context.Context, s *membership.Share) error { return fn(ctx, s.Txn) })
	}
}

// act runs fn as the action of a barrier for one party, so that the second process waits to join.
func act(ctx context.Context, p *party, fn function) error {
	action := barrier.WithAction(func(ctx context.Context, t *barrier.Trip) error { return fn(ctx, t.Txn) })
	member, err := barrier.NewCyclic(p.client, name, 1, action).Join(ctx)
	if err != nil {
		return err
	}
	_, err = member.Await(ctx)
	return errors.Join(err, member.Leave(ctx))
}

func (p *party) checkAttempt(n int) {
	if !p.retries {
		assert.Equal(p, 1, n, "a clean stop counts neither a failure nor a crash")
	}
}

func (p *party) queue() *queue.Queue[int] {
	q, err := queue.Open[int](p.Context(), p.client, name, queue.WithShards(1),
		queue.WithTimeout(p.timeout), queue.WithBackoff(constantPause))
	require.NoError(p, err)
	return q
}

func feedQueue(p *party) {
	_, err := p.queue().Enqueue(p.Context(), 0, queue.Group("k"))
	require.NoError(p, err)
}

func handleJobs(ctx context.Context, p *party, fn function) error {
	return p.queue().Run(ctx, func(ctx context.Context, j *queue.Job[int]) error {
		p.checkAttempt(j.Attempt)
		return fn(ctx, nil)
	})
}

func loopOverJobs(ctx context.Context, p *party, fn function) error {
	for d, err := range p.queue().Jobs(ctx) {
		if err != nil {
			return err
		}
		p.checkAttempt(d.Attempt)
		_ = d.Finish(ctx, fn(d.Context(), nil)) // an unfinished job comes again
	}
	return nil
}

func (p *party) topic() *pubsub.Topic[int] {
	topic, err := pubsub.Open[int](p.Context(), p.client, name, pubsub.WithPartitions(1), pubsub.Unlimited())
	require.NoError(p, err)
	return topic
}

func feedTopic(p *party) {
	_, err := p.topic().Publish(p.Context(), 0, pubsub.Key("k"))
	require.NoError(p, err)
}

func handleMessages(ctx context.Context, p *party, fn function) error {
	return p.topic().Group(name).Run(ctx, func(ctx context.Context, m *pubsub.Msg[int]) error {
		p.checkAttempt(m.Attempt)
		return fn(ctx, nil)
	}, pubsub.WithTimeout(p.timeout))
}

func loopOverBatches(ctx context.Context, p *party, fn function) error {
	for b, err := range p.topic().Group(name).Batches(ctx, 1, 0, pubsub.WithTimeout(p.timeout)) {
		if err != nil {
			return err
		}
		if err := fn(b.Context(), nil); err != nil {
			b.Fail(err)
		}
	}
	return nil
}
