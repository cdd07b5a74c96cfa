package worker

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// join creates the member's key, keeps its value up to date, and watches the keys that all workers share.
func (m *member) join(ctx context.Context) error {
	info := store.WorkerInfo{
		Version: store.WorkerVersion, Host: m.host, PID: os.Getpid(), Concurrency: m.conf.Concurrency, Since: time.Now().UTC(),
		Timeout: m.conf.Timeout.Milliseconds(),
	}
	key := schema.WorkerKey(m.id)
	put := func() client.Op {
		info.Abandoned = m.slots.Abandoned()
		return client.OpPut(key, info.Encode(), client.WithLease(m.session.ID()))
	}
	// An attempt without a response can arrive after the member has left. So a later attempt, or else leave, writes a key
	// that stops it.
	fence, ops := schema.ProducerKey(m.id), []client.Op{put()}
	err := retry.Do(ctx, func() error {
		_, err := m.queue.Write(ctx, client.OpTxn([]client.Compare{client.Missing(fence)}, ops, nil), store.InitSuccess(time.Now()))
		ops = append(ops[:1], client.OpPut(fence, nil, client.WithLease(m.session.ID())))
		return err
	})
	m.joinInTransit = errors.Is(err, client.ErrUncertain)
	m.joined = err == nil || m.joinInTransit
	if err != nil {
		return err
	}
	m.tasks.Go(func() {
		for m.abandonedChanged.Wait(m.ctx) {
			// The condition keeps a late request from creating the key again. The watch reports what is permanent.
			_ = retry.Loop(m.ctx, nil, func() error {
				_, err := m.queue.Txn().If(client.Exists(key)).Then(put()).Commit(m.ctx)
				return err
			})
		}
	})
	m.watch(m.ctx, follow.Config{Key: schema.ManagePrefix, Trouble: m.trouble}, func(u follow.Update) { m.abort(m.fleetChanged(u)) })
	return nil
}

// leave deletes the member's key. After RequestTimeout or a refusal that continues in the background: while the key exists,
// no other worker takes the member's shards and claims.
func (m *member) leave() {
	c, ctx, done := m.conf.Store.Client, m.session.LeaseContext(), make(chan struct{})
	remove := func() error {
		if m.joinInTransit { // after a refusal, such as for a deleted queue, the key must still be deleted
			fence := client.OpPut(schema.ProducerKey(m.id), nil, client.WithLease(m.session.ID()))
			if _, err := m.queue.Write(client.WithReserve(ctx), fence); retry.Temporary(err) && !retry.Rejected(err) {
				return err
			}
		}
		_, err := c.Delete(ctx, schema.WorkerKey(m.id))
		if err == nil && !m.startsWritten.IsZero() {
			_, err = c.Delete(ctx, schema.StartsKey(m.id))
		}
		return err
	}
	closed := c.Go(func(context.Context) {
		err := retry.Do(ctx, remove)
		refused := err != nil && m.joined && m.session.Err() == nil && !errors.Is(err, client.ErrClosed)
		if refused {
			m.conf.Store.Subject().Event("cannot remove the worker's key; retrying until the session ends", err)
		}
		if close(done); refused {
			_ = retry.Always(ctx, nil, remove)
		}
	})
	if closed == nil {
		select {
		case <-done:
		case <-time.After(m.session.Client().RequestTimeout()):
		}
	}
}
