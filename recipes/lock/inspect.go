package lock

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// inspectMax bounds the keys that Inspect reads.
const inspectMax = 10_000

// Info is the result of Inspect.
type Info struct {
	Name     string
	Revision client.Revision // of this state
	Holders  []Contender     // empty if the lock is free; several for readers or permits
	Waiters  []Contender     // in the order in which they will be served
	More     bool            // there are more keys than were read: Waiters are incomplete
}

// Inspect returns the holders and waiters of a [Lock], [RWLock] or [Semaphore] at one revision, including etcd's
// clients. Of the goroutines that share a session on a Lock, only the first appears. Keys that are not attached to the
// lease in their name are omitted. It is a request.
//
// Errors include [ErrName] and [ErrConflict].
func Inspect(ctx context.Context, c *client.Client, name string) (Info, error) {
	ctx, cancel := retry.Bounded(ctx, c)
	defer cancel()
	info, err := inspect(ctx, c, name, false)
	var other *ConflictError
	if errors.As(err, &other) {
		switch other.Recipe {
		case layout.RWLock:
			info, err = NewRW(c, name).inspect(ctx)
		case layout.Semaphore:
			var s SemaphoreInfo
			s, err = NewSemaphore(c, name, 0).inspect(ctx)
			info = Info{Name: name, Revision: s.Revision, Holders: s.Holders, Waiters: s.Waiters, More: s.More}
		}
	}
	if err != nil {
		return Info{}, fmt.Errorf("inspect lock %q: %w", name, err)
	}
	return info, nil
}

// inspect is Inspect for a Lock only. With strict, data that stands before the
// holder is a conflict, as it is for an acquisition.
func inspect(ctx context.Context, c *client.Client, name string, strict bool) (Info, error) {
	if err := layout.CheckLockName(ErrName, name); err != nil {
		return Info{}, err
	}
	res, err := c.Get(ctx, name+"/", client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(inspectMax))
	if err != nil {
		return Info{}, err
	}
	info := Info{Name: name, Revision: res.Revision, More: res.More}
	for _, kv := range res.KVs {
		switch k, recipe := leasedkey.Judge(name+"/", kv); {
		case k == leasedkey.Contender:
			info.Waiters = append(info.Waiters, contenderOf(kv))
		case k == leasedkey.Foreign, k == leasedkey.Data && strict && len(info.Waiters) == 0:
			return Info{}, &ConflictError{Name: name, Key: kv.Key, Recipe: recipe}
		}
	}
	if len(info.Waiters) > 0 {
		info.Holders, info.Waiters = splitQueue(info.Waiters)
	}
	return info, nil
}

// Watch yields the result of [Inspect] now and after each change. Changes in quick succession may be merged. The loop
// outlasts outages, and ends with ctx's error or a permanent one. It is a wait.
func Watch(ctx context.Context, c *client.Client, name string) iter.Seq2[Info, error] {
	return retry.Stream(ctx, c, func(yield func(Info, error) bool) {
		var info Info
		read := func() error {
			fresh, err := Inspect(ctx, c, name)
			info = fresh
			return err
		}
		conf := follow.Config{Key: name + "/", Range: client.Prefix(), Read: func(context.Context) (*client.GetResult, error) {
			err := read()
			return &client.GetResult{Revision: info.Revision}, err
		}}
		for u, err := range follow.Changes(ctx, c, conf) {
			if err == nil && !u.Reset {
				if u.Revision <= info.Revision {
					continue
				}
				err = retry.Loop(ctx, nil, read)
			}
			if err != nil {
				yield(Info{}, err)
				return
			}
			if !yield(info, nil) {
				return
			}
		}
	})
}
