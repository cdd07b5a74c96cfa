package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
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

// deleteLastMember deletes the keys of the member that has ended, if the end of its session has kept leave from that.
func (w *Worker) deleteLastMember() {
	m := w.last
	w.last = nil
	if m == nil || m.session.LeaseContext().Err() == nil {
		return
	}
	c := m.conf.Store.Client
	lifecycle.Remains{
		Client:  c,
		Session: m.session,
		Attempt: lifecycle.Commit(c, client.OpDelete(schema.WorkerKey(m.id)), client.OpDelete(schema.StartsKey(m.id))),
		Stopped: m.late.ended(m.session),
	}.Delete()
}

// fleetChanged passes an update of the shared keys to the scheduler.
func (m *member) fleetChanged(u follow.Update) error {
	kvs := keysOf(u.Events)
	if u.Reset {
		if !slices.ContainsFunc(u.KVs, func(kv client.KV) bool { return kv.Key == schema.ConfigKey }) {
			return store.ErrNoQueue
		}
		kvs, m.paused = store.KVs(u.KVs), false
		m.scheduler.Reset()
	}
	for _, kv := range kvs {
		switch kv.Key {
		case schema.PauseKey:
			m.paused = kv.Create != 0
		case schema.ConfigKey:
			queue, err := m.queue.Updated(kv)
			if err != nil {
				return err
			}
			m.scheduler.Configure(&queue.Config)
		}
		for _, cancelled := range m.scheduler.Note(kv) {
			if j := m.jobs[cancelled]; j != nil {
				j.cancel(ErrCancelled)
			}
		}
	}
	if u.Reset {
		m.scheduler.Listed(int64(u.Revision))
	}
	if !m.scheduler.Member() {
		return fmt.Errorf("the worker's key is gone: %w", client.ErrLeaseNotFound)
	}
	return nil
}

// shardWatch has the watches of a shard, within one of its epochs.
type shardWatch struct {
	epoch        int
	ctx          context.Context
	stop         context.CancelFunc
	stopJournals context.CancelFunc // nil while the journals are not watched
}

// watchShard keeps the watches that a shard needs: of its items while it follows them, and of other workers' journals
// while there are any.
func (m *member) watchShard(s *scheduler.Shard) {
	w := m.watches[s.Number()]
	if w != nil && w.epoch != s.Epoch() {
		w.stop()
		delete(m.watches, s.Number())
		w = nil
	}
	if !s.Following() {
		return
	}
	if w == nil {
		w = &shardWatch{epoch: s.Epoch()}
		w.ctx, w.stop = context.WithCancel(m.ctx)
		m.watches[s.Number()] = w
		m.watchItems(w, s)
	}
	switch {
	case s.HasForeignClaims() && w.stopJournals == nil:
		m.watchJournals(w, s)
	case !s.HasForeignClaims() && w.stopJournals != nil:
		w.stopJournals()
		w.stopJournals = nil
	}
}

// watchItems passes new items to the shard, which reads the older ones itself.
func (m *member) watchItems(w *shardWatch, s *scheduler.Shard) {
	from := &client.GetResult{Revision: client.Revision(s.Watched())}
	read := func(ctx context.Context) (res *client.GetResult, err error) {
		if res, from = from, nil; res == nil {
			res, err = m.conf.Store.Client.Get(ctx, schema.ConfigKey, client.KeysOnly()) // for the current revision
		}
		return res, err
	}
	conf := follow.Config{Key: schema.ItemsOf(s.Number()), Read: read, Watch: []client.WatchOption{client.WithoutDeletes()}}
	started := false
	m.watch(w.ctx, conf, func(u follow.Update) {
		switch {
		case s.Epoch() != w.epoch:
		case !u.Reset:
			s.NoteItems(keysOf(u.Events), int64(u.Revision))
		case started: // events were missed
			s.Restart(int64(u.Revision))
		}
		started = true
	})
}

// watchJournals passes changes of other workers' journals to the shard.
func (m *member) watchJournals(w *shardWatch, s *scheduler.Shard) {
	ctx, stop := context.WithCancel(w.ctx)
	w.stopJournals = stop
	m.watch(ctx, follow.Config{Key: schema.JournalsOf(s.Number())}, func(u follow.Update) {
		if s.Epoch() != w.epoch {
			return
		}
		if u.Reset {
			s.NoteJournals(store.KVs(u.KVs))
		}
		for _, kv := range keysOf(u.Events) {
			s.NoteJournal(kv)
		}
	})
}

// watch calls apply on the loop with each update of a prefix, until ctx ends. A permanent error or another cluster ends
// the member.
func (m *member) watch(ctx context.Context, conf follow.Config, apply func(follow.Update)) {
	conf.Range = client.Prefix()
	m.tasks.Go(func() {
		for u, err := range follow.Changes(ctx, m.conf.Store.Client, conf) {
			switch {
			case ctx.Err() != nil:
				return
			case err != nil:
				m.abort(fmt.Errorf("watch %s: %w", conf.Key, err))
			case u.Epoch != m.queue.Epoch:
				m.abort(client.ErrClusterChanged)
			case u.Reset || len(u.Events) > 0:
				m.post(func() { apply(u) })
			}
		}
	})
}

// keysOf returns the keys of events. A deleted one has no create revision.
func keysOf(events []client.Event) []schema.KV {
	kvs := make([]schema.KV, len(events))
	for i, ev := range events {
		if kvs[i] = store.KV(ev.KV); ev.Type == client.EventDelete {
			kvs[i].Create, kvs[i].Value = 0, nil
		}
	}
	return kvs
}
