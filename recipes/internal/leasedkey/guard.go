package leasedkey

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

const (
	// guardDelay is how long a granted claim waits before it watches its keys, so a lock that is held briefly costs no
	// watch. The watch starts at the token, and misses nothing.
	guardDelay = 10 * time.Millisecond
	// waiterDelay is the same for a claim that still waits. Learning of a deletion that much later is safe, because
	// Confirm checks the keys before the grant. In a queue that moves quickly, a waiter watches only its predecessor.
	waiterDelay = 100 * time.Millisecond
)

// grant records that the claim holds its keys, and has them watched sooner.
func (c *Claim) grant() {
	c.turn.keep()
	if c.watch.Stop() {
		c.watch.Reset(guardDelay)
	}
}

// guard watches the keys for as long as the claim lives, while it waits as well
// as afterwards, and ends the claim when one of them is deleted or detached.
func (c *Claim) guard() {
	for i := range c.spec.Keys {
		c.Go(func(context.Context) { c.guardKey(i) })
	}
}

func (c *Claim) guardKey(i int) {
	// A claim that cannot see its key cannot know that it has it, so any error is a
	// loss. It has no effect on a claim that has ended.
	err := c.followKey(i)
	ended := c.spec.Session.Err()
	switch {
	case ended != nil:
		c.lose(ended, true)
	case errors.Is(err, ErrDeleted) && len(c.spec.Keys) == 1:
		c.lose(err, true)
	case errors.Is(err, ErrDeleted), errors.Is(err, ErrDetached):
		c.Lose(err)
	default:
		c.Abort(err)
	}
}

// followKey returns why the i-th key is not ours any more, or cannot be watched.
func (c *Claim) followKey(i int) error {
	own := client.KV{Key: c.Key(i), CreateRevision: c.Token(), Lease: c.spec.Session.ID()}
	created := &client.GetResult{Revision: c.Token(), KVs: []client.KV{own}}
	conf := follow.Config{Key: own.Key, OnLimit: func() { noteWatchLimit(c.spec.Session) }}
	for u, err := range follow.Held(c.ctx, c.spec.Client, conf, created) {
		switch {
		case err != nil:
		case u.Reset && len(u.KVs) == 0:
			err = ErrDeleted
		case u.Reset:
			err = c.judge(i, u.KVs[0])
		}
		for n := 0; err == nil && n < len(u.Events); n++ {
			err = c.judge(i, u.Events[n].KV)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// judge looks at what the i-th key has become. A deletion has no create revision.
func (c *Claim) judge(i int, kv client.KV) error {
	switch {
	case kv.CreateRevision != c.Token():
		return ErrDeleted
	case kv.Lease != c.spec.Session.ID():
		return ErrDetached
	case c.spec.Changed != nil && kv.ModRevision > c.Token():
		c.spec.Changed(c, i, kv)
	}
	return nil
}
