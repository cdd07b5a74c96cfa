package queue

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// listKeysMin is the shortest page that List reads from a branch.
const listKeysMin = 4

// List returns the names of the queues in the client's namespace, sorted. Its cost depends on
// the number of queues, not on that of their jobs. It is a request.
func List(ctx context.Context, c *client.Client) ([]string, error) {
	var names []string
	for open := []branch{{prefix: layout.QueueRoot, from: layout.QueueRoot}}; len(open) > 0; {
		limit := client.Limit(int64(max(store.PageSize/len(open), listKeysMin)))
		reads := make([]sharedread.Read, len(open))
		for i, b := range open {
			reads[i] = sharedread.Range(b.from, keyrange.PrefixEnd(b.prefix), client.KeysOnly(), limit)
		}
		pages, err := sharedread.All(ctx, c, reads...)
		if err != nil {
			return nil, fmt.Errorf("list queues: %w", err)
		}
		var next []branch
		for i, page := range pages {
			names = appendNames(names, page.KVs)
			if page.More {
				next = append(next, open[i].after(page.KVs[len(page.KVs)-1])...)
			}
		}
		open = next
	}
	slices.Sort(names)
	return names, nil
}

// appendNames appends the names of the queues whose settings are among the keys.
func appendNames(names []string, kvs []client.KV) []string {
	for _, kv := range kvs {
		name, rest, ok := layout.SplitQueueKey(kv.Key)
		if ok && rest == schema.ConfigKey {
			names = append(names, name)
		}
	}
	return names
}

// branch is the keys with a prefix, from one on, that List has yet to search. A search can skip only the section in which
// a page ends. So that one request serves many queues, each page splits its branch in two, and all branches are read at once.
type branch struct{ prefix, from string }

// after returns what is left of the branch after a page: the keys that have the same byte after the prefix as the page's
// last key, and the others.
func (b branch) after(last client.KV) []branch {
	from := last.Key + "\x00"
	longer := from[:len(b.prefix)+1]
	if section := skipSection(last); section != "" {
		from = keyrange.PrefixEnd(section)
	}
	rest := []branch{{prefix: longer, from: from}, {prefix: b.prefix, from: max(from, keyrange.PrefixEnd(longer))}}
	return slices.DeleteFunc(rest, func(b branch) bool { return b.from >= keyrange.PrefixEnd(b.prefix) })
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
