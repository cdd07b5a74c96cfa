package lock

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// Who has a read-write lock is asked by a key beside the queue, "<name>.req/<token>":
// the last change of its own key says since when it has its mode, which others, and
// its own transactions, go by. The request has the holder's lease.

// requestPrefix is where the requests to those who have the lock are.
func requestPrefix(name string) string { return name + layout.RequestsDir }

func requestKey(name string, t fence.Token) string {
	return requestPrefix(name) + strconv.FormatUint(uint64(t), 10)
}

// ofRW says that a contender's key is one of a read-write lock.
func ofRW(name, key string) bool {
	_, recipe := leasedkey.Classify(strings.TrimPrefix(key, name+"/"))
	return recipe == layout.RWLock
}

// askRW sends a release request to a holder of a read-write lock.
func askRW(ctx context.Context, c *client.Client, name string, of Contender, r Request) error {
	// The key of a client of etcd ends with the lease.
	if !strings.Contains(of.Key[strings.LastIndexByte(of.Key, '/'):], ".") {
		return ErrUnreachable
	}
	return putOnce(ctx, c, of, requestKey(name, of.Token), client.WithLease(of.Lease), func([]byte) ([]byte, error) { return json.Marshal(r) })
}

// listen starts hear, once.
func (h *hold) listen() { h.hearing.Do(func() { h.claim.Go(h.hear) }) }

// hear passes on the requests to a holder of a read-write lock, until that has
// ended or they cannot be read.
func (h *hold) hear(ctx context.Context) {
	conf := follow.Config{Key: requestKey(h.target.title(), h.token()), Watch: []client.WatchOption{client.WithoutDeletes()}}
	seen := client.Revision(0)
	for u, err := range follow.Held(ctx, h.target.client, conf, nil) {
		if err != nil && ctx.Err() == nil {
			rwRecipe.For(h.target.client, h.target.title()).Trouble("cannot watch for release requests", err)
		}
		for kv := range u.Written() {
			var r Request
			if kv.ModRevision > seen && json.Unmarshal(kv.Value, &r) == nil {
				h.request(r)
			}
			seen = max(seen, kv.ModRevision)
		}
	}
}
