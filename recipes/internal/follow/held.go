package follow

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// PollInterval is how often [Held] reads while it cannot have a watch.
const PollInterval = time.Second

// Held is [Changes] for the keys behind a handle that a caller has been given,
// which must not be lost for want of a watch. While the client or its member has
// reached its limit of watches, Held reads once per [PollInterval] instead, and
// calls conf.OnLimit before each pause.
//
// known, if not nil, takes the place of the first read.
func Held(ctx context.Context, src Source, conf Config, known *client.GetResult) iter.Seq2[Update, error] {
	inner := conf
	inner.Read = func(ctx context.Context) (*client.GetResult, error) {
		if first := known; first != nil {
			known = nil
			return first, nil
		}
		return conf.read(ctx, src)
	}
	return func(yield func(Update, error) bool) {
		for {
			for u, err := range Changes(ctx, src, inner) {
				if errors.Is(err, client.ErrLimit) && ctx.Err() == nil {
					break
				}
				if !yield(u, err) || err != nil {
					return
				}
			}
			if conf.OnLimit != nil {
				conf.OnLimit()
			}
			if !backoff.Sleep(ctx, PollInterval) {
				yield(Update{}, retry.Why(ctx))
				return
			}
		}
	}
}

// Written yields the keys that the update has read or has seen put.
func (u Update) Written() iter.Seq[client.KV] {
	return func(yield func(client.KV) bool) {
		for _, kv := range u.KVs {
			if !yield(kv) {
				return
			}
		}
		for _, ev := range u.Events {
			if ev.Type == client.EventPut && !yield(ev.KV) {
				return
			}
		}
	}
}
