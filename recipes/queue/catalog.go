package queue

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// List returns the names of the queues in the client's namespace, sorted. Its cost depends on
// the number of queues, not on that of their jobs. It is a request.
func List(ctx context.Context, c *client.Client) ([]string, error) {
	var names []string
	for from, more := layout.QueueRoot, true; more; {
		res, err := c.Get(ctx, from, client.Range(keyrange.PrefixEnd(layout.QueueRoot)), client.KeysOnly(), client.Limit(store.PageSize))
		if err != nil {
			return nil, fmt.Errorf("list queues: %w", err)
		}
		for _, kv := range res.KVs {
			name, rest, ok := layout.SplitQueueKey(kv.Key)
			if ok && rest == schema.ConfigKey {
				names = append(names, name)
			}
			from = kv.Key + "\x00"
			if ok && (rest >= schema.ConfigKey || !strings.HasPrefix(rest, schema.ManagePrefix)) {
				from = keyrange.PrefixEnd(layout.QueuePrefix(name) + rest[:2]) // skip the rest of the section
			}
		}
		more = res.More
	}
	slices.Sort(names)
	return names, nil
}

// Delete removes a queue in one transaction, with its jobs, dead letters, results, unique keys, cron entries and
// settings. Other queues whose names start with name are not affected. It works on a full store. Stop producers and
// Cron first: unless they opened the queue with MustExist, their next job creates it again. It is a request.
//
// Errors include [ErrName], [ErrNoQueue], and [ErrInUse] while the queue has workers.
func Delete(ctx context.Context, c *client.Client, name string) error {
	if err := deleteQueue(ctx, c, name); err != nil {
		return fmt.Errorf("delete queue %q: %w", name, err)
	}
	return nil
}

func deleteQueue(ctx context.Context, c *client.Client, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	var ops []client.Op
	for _, section := range layout.QueueSections {
		ops = append(ops, client.OpDelete(string(section)+"/", client.Prefix()))
	}
	res, err := c.Namespace(layout.QueuePrefix(name)).Txn().
		If(client.CreateRevision(schema.ConfigKey).Greater(0), client.Missing(schema.WorkerPrefix, client.Prefix())).
		Then(ops...).Else(client.OpGet(schema.WorkerPrefix, client.Prefix(), client.CountOnly())).Commit(ctx)
	switch {
	case err != nil || res.Succeeded:
		return err
	case res.Results[0].Get.Count > 0:
		return fmt.Errorf("%w: %d must stop first", ErrInUse, res.Results[0].Get.Count)
	}
	return ErrNoQueue
}
