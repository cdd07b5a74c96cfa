package worker

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// watchFunc is the type of [watcher.watch].
type watchFunc func(ctx context.Context, conf follow.Config, apply func(follow.Update))

// watcher passes the changes of a queue's keys to a member's loop.
type watcher struct {
	client *client.Client // has the queue's namespace
	epoch  uint64         // identifies the cluster that the member has joined; see client.Client.Epoch
	life   *lifetime
	loop   *mailbox
	// prepare, if set, gets each update before the loop does. It may block.
	prepare func(context.Context, follow.Update)
}

// preparing returns a copy of the watcher that has prepare set.
func (w watcher) preparing(prepare func(context.Context, follow.Update)) *watcher {
	w.prepare = prepare
	return &w
}

// watch starts a task that follows the prefix conf.Key until ctx ends, and calls apply on the loop with each update.
// The task aborts the member after a permanent error, or when the cluster was replaced, as by a restore.
func (w *watcher) watch(ctx context.Context, conf follow.Config, apply func(follow.Update)) {
	conf.Range = client.Prefix()
	w.life.tasks.Go(func() {
		for update, err := range follow.Changes(ctx, w.client, conf) {
			switch {
			case ctx.Err() != nil:
				return
			case err != nil:
				w.life.abort(fmt.Errorf("watch %s: %w", conf.Key, err))
			case update.Epoch != w.epoch:
				w.life.abort(client.ErrClusterChanged)
			case update.Reset || len(update.Events) > 0:
				if w.prepare != nil {
					w.prepare(ctx, update)
				}
				w.loop.post(func() { apply(update) })
			}
		}
	})
}

// keysOf converts watch events to the scheduler's form, in which a deleted key has no create revision and no value.
func keysOf(events []client.Event) []schema.KV {
	kvs := make([]schema.KV, len(events))
	for i, event := range events {
		kvs[i] = store.KV(event.KV)
		if event.Type == client.EventDelete {
			kvs[i].Create = 0
			kvs[i].Value = nil
		}
	}
	return kvs
}
