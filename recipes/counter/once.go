package counter

import (
	"context"
	"errors"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// roundsMax bounds how often an update is begun anew after it has lost all of its runs
// against others, of which client.Update has a bound of its own.
const roundsMax = 16

// once executes a transaction exactly once. It is a request.
func once(ctx context.Context, c *client.Client, fn func(tx *client.Tx) error) error {
	ctx, cancel := retry.Bounded(ctx, c)
	defer cancel()
	rounds := 0
	again := func(err error) bool {
		return errors.Is(err, client.ErrConflict) && !errors.Is(err, context.DeadlineExceeded) && rounds < roundsMax
	}
	return retry.While(ctx, again, func() error {
		rounds++
		return c.Update(ctx, fn, client.ExactlyOnce())
	})
}

// changes yields a key as it is now, and then after each change; a ModRevision of
// zero means that there is no such key. It ends with an error, or when the loop does.
func changes(ctx context.Context, c *client.Client, key string) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		var last *client.KV
		var epoch uint64
		trouble := func(err error) { reporter.Trouble(c, key, err) }
		for u, err := range follow.Changes(ctx, c, follow.Config{Key: key, Trouble: trouble}) {
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			for _, kv := range versions(u) {
				if u.Reset && last != nil && u.Epoch == epoch && kv.ModRevision == last.ModRevision {
					continue // read again, and unchanged
				}
				last, epoch = &kv, u.Epoch
				if !yield(kv, nil) {
					return
				}
			}
		}
	}
}

// versions returns what a key has been in an update: the zero KV where it did not exist.
func versions(u follow.Update) []client.KV {
	if u.Reset {
		return append(u.KVs, client.KV{})[:1]
	}
	out := make([]client.KV, len(u.Events))
	for i, ev := range u.Events {
		if ev.Type == client.EventPut {
			out[i] = ev.KV
		}
	}
	return out
}
