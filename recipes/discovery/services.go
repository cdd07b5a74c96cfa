package discovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const pageKeys = 512

// Services returns the sorted names of the services that start with prefix and have an instance. It is a request for
// each page.
//
// Services have no common prefix, so it reads all keys with the given one, a page at a time and not at one revision. It
// skips most of the jobs of queues and the messages of topics.
func Services(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
	names := make(map[string]bool)
	for from, limit := prefix, int64(pageKeys); ; {
		res, err := c.Get(ctx, from, client.Range(keyrange.PrefixEnd(prefix)), client.Limit(limit))
		if errors.Is(err, client.ErrTooLarge) && limit > 1 {
			limit /= 8
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list services: %w", err)
		}
		for _, kv := range res.KVs {
			from = kv.Key + "\x00"
			if name, ok := serviceOf(kv); ok && strings.HasPrefix(name, prefix) {
				names[name] = true
			}
		}
		if !res.More {
			return slices.Sorted(maps.Keys(names)), nil
		}
		last := res.KVs[len(res.KVs)-1]
		backlog := layout.BacklogOf(last.Key)
		if _, ok := serviceOf(last); !ok && backlog != "" {
			from = keyrange.PrefixEnd(backlog)
		}
		if limit = min(8*limit, pageKeys); !strings.HasPrefix(from, prefix) {
			return slices.Sorted(maps.Keys(names)), nil
		}
	}
}

// serviceOf returns the service of which a key is an instance, if it is one.
func serviceOf(kv client.KV) (name string, ok bool) {
	name, id := layout.Split(kv.Key)
	if name == "" || layout.IsCall(kv.Key, kv.Value) {
		return "", false
	}
	r, err := decodeRecord(kv.Value)
	candidate := kv.Lease != 0 && id == kv.Lease.String() && r.Metadata == nil // of an election, whose value has an address
	return name, err == nil && !candidate && checkService(name) == nil && checkID(id) == nil
}
