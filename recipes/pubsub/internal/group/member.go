package group

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// memberTick is how often a member updates its key and tries to release the partitions that it should not own.
const memberTick = 250 * time.Millisecond

// member is one Run in one session. Its consumers use the first block of fields.
type member struct {
	*runner
	topic   *store.Topic
	keys    store.GroupKeys
	session *client.Session
	id      string
	seen    atomic.Pointer[MemberSet]

	// Owned by the goroutine of run.
	consumers map[int]*consumer
	released  map[int]client.Revision // tokens of claims that are gone, although seen may still list them
	ended     chan *consumer
}

// run keeps the member's share of the partitions until ctx ends or something fails. It always returns an error.
func (m *member) run(ctx context.Context) (err error) {
	m.consumers, m.released, m.ended = make(map[int]*consumer), make(map[int]client.Revision), make(chan *consumer)
	m.seen.Store(&MemberSet{})
	ctx, cancel := context.WithCancelCause(ctx)
	join := &presence.Join{Session: m.session, Key: m.keys.Members + m.id, Fence: m.keys.Prefix + "left/" + m.id}
	sets := make(chan *MemberSet)
	go func() {
		defer close(sets)
		cancel(m.follow(ctx, join, sets))
	}()
	defer func() {
		cancel(err)
		if errors.Is(err, presence.ErrRejoin) || errors.Is(err, store.ErrNoTopic) { // the claims are gone, so there is no drain
			for _, c := range m.consumers {
				c.fail(store.ErrLost)
			}
		}
		for range sets { // until follow has returned
		}
		m.leave(join)
	}()
	tick := time.NewTicker(memberTick)
	defer tick.Stop()
	for {
		joined := false
		select {
		case s, ok := <-sets:
			if !ok {
				return context.Cause(ctx)
			}
			before := m.seen.Swap(s)
			joined = slices.ContainsFunc(s.ids, func(id string) bool { return !slices.Contains(before.ids, id) })
		case c := <-m.ended:
			m.forget(c)
			if fatal(c.err) {
				return c.err
			}
			if errors.Is(c.err, store.ErrLost) {
				continue // seen may be out of date: wait for the next member set or tick
			}
		case <-tick.C:
			m.checkLoad()
			m.announce(ctx)
		}
		if ctx.Err() != nil { // a new consumer would fail at once, and be started again
			return context.Cause(ctx)
		}
		m.reconcile(ctx, joined)
	}
}

// fatal reports whether a consumer's error ends the member. After any other, the partition is started again.
func fatal(err error) bool {
	if errors.Is(err, client.ErrClusterChanged) {
		return true
	}
	return err != nil && !client.IsTransient(err) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, store.ErrLost) && !errors.Is(err, store.ErrMoved) && !errors.Is(err, attempt.ErrAbandoned)
}

// reconcile starts and releases consumers so that the member owns what it should. A release is urgent if a member has
// joined.
func (m *member) reconcile(ctx context.Context, joined bool) {
	s := m.seen.Load()
	for p, id := range s.assign(m.topic.Partitions) {
		c, owner, mine := m.consumers[p], s.Owners[p], id == m.id
		if c == nil {
			vacant, owned := owner.Member == "", owner.Member == m.id && owner.token != m.released[p]
			if !owned && (!mine || !vacant) {
				continue
			}
			c = newConsumer(ctx, m, p, owner.token)
			m.consumers[p], c.moved = c, s.moved
			go func() {
				c.err = c.run()
				m.ended <- c
			}()
		}
		if s.moved > c.moved {
			c.moved = s.moved
			c.check.Notify()
		}
		if mine && c.successor() == "" {
			c.cancelHandover()
		} else {
			c.handOver(s.hashed || joined && !s.Members[m.id].Busy)
		}
	}
}

// forget removes a consumer that has ended.
func (m *member) forget(c *consumer) {
	delete(m.consumers, c.partition)
	if c.released {
		m.released[c.partition] = c.token
	}
}

// leave deletes the member's key first, so that each partition moves as soon as its handlers have returned. Then it
// waits for the consumers, whose context has ended, and deletes the claims that they could not.
func (m *member) leave(join *presence.Join) {
	withdrawn := join.CleanUp(m.topic.Client, join.Undo()...)
	for len(m.consumers) > 0 {
		m.forget(<-m.ended)
	}
	ops := []client.Op{client.OpDelete(join.Key)} // so that no member claims a partition for this one afterwards
	for p := range m.topic.Partitions {
		ops = append(ops, m.deleteClaim(p))
	}
	<-join.CleanUp(m.topic.Client, ops...)
	<-withdrawn
}
