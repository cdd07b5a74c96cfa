package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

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
