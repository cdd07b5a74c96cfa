package discovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

const pageKeys = 512

// bulk matches the start of a queue's or a topic's keys, in any namespace; see docs/internals/keys.md.
var bulk = regexp.MustCompile(`^(.*?/)??(q/.+?/[ijkmpruwx]/|topic/[^:]+:log/)`)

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
		if _, ok := serviceOf(res.KVs[len(res.KVs)-1]); !ok && bulk.MatchString(from) {
			from = keyrange.PrefixEnd(bulk.FindString(from))
		}
		if limit = min(8*limit, pageKeys); !strings.HasPrefix(from, prefix) {
			return slices.Sorted(maps.Keys(names)), nil
		}
	}
}

// serviceOf returns the service of which a key is an instance, if it is one.
func serviceOf(kv client.KV) (name string, ok bool) {
	i := strings.LastIndexByte(kv.Key, '/')
	if i < 0 {
		return "", false
	}
	name, id := kv.Key[:i], kv.Key[i+1:]
	r, err := decodeRecord(kv.Value)
	candidate := kv.Lease != 0 && id == kv.Lease.String() && r.Metadata == nil // of an election, whose value has an address
	return name, err == nil && !candidate && checkService(name) == nil && checkID(id) == nil
}
