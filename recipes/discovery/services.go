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
		res, err := c.Get(ctx, from, untilEndOf(prefix), client.Limit(limit))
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
			from = strings.TrimSuffix(bulk.FindString(from), "/") + "0" // '0' follows '/'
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

// untilEndOf returns the range from a key to the end of a prefix.
func untilEndOf(prefix string) client.RangeOption {
	for end := []byte(prefix); len(end) > 0; end = end[:len(end)-1] {
		if end[len(end)-1]++; end[len(end)-1] != 0 {
			return client.Range(string(end))
		}
	}
	return client.FromKey()
}
