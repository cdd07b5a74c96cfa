package worker

import (
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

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
