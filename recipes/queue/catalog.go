package queue

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// List returns the names of the queues in the client's namespace, sorted. Its cost depends on
// the number of queues, not on that of their jobs. It is a request.
func List(ctx context.Context, c *client.Client) ([]string, error) {
	scan := paging.Scan{
		From: layout.QueueRoot,
		End:  keyrange.PrefixEnd(layout.QueueRoot),
		Read: paging.Get(c, client.KeysOnly(), client.Limit(store.PageSize)),
		Skip: skipSection,
	}
	var names []string
	for kv, err := range scan.KVs(ctx) {
		if err != nil {
			return nil, fmt.Errorf("list queues: %w", err)
		}
		name, rest, ok := layout.SplitQueueKey(kv.Key)
		if ok && rest == schema.ConfigKey {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// skipSection returns the prefix of the queue's section that a key is in, or "" if the settings may follow in it.
func skipSection(last client.KV) string {
	name, rest, ok := layout.SplitQueueKey(last.Key)
	beforeSettings := strings.HasPrefix(rest, schema.ManagePrefix) && rest < schema.ConfigKey
	if !ok || beforeSettings {
		return ""
	}
	return layout.QueuePrefix(name) + rest[:2]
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
