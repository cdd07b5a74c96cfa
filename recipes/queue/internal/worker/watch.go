package worker

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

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
