package leasedkey

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// Abort is Lose for keys that still exclude others, as after a failure in this process. They stay until the holder has
// released them or has had the stop time.
func (c *Claim) Abort(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	if c.granted.Load() {
		c.beginStopping()
	}
	c.loseLocked(reason, false)
}

// Evict is Abort for a claim that another client has told to stop. While it stops, it counts as a holder and not as a
// cleanup, so the client's other calls on the name go on. Its stop time ends early if its only key is deleted.
func (c *Claim) Evict(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	c.evicted = true
	if !c.granted.Load() {
		c.loseLocked(reason, false)
		return
	}
	c.beginStopping()
	c.lost = c.spec.Lost(Loss{Token: c.Token(), Reason: reason, At: time.Now()})
	c.end(c.lost)
	if c.spec.Session.Client().Go(c.removeWhenStopped) != nil {
		c.finished() // the client is closed
		c.removal().Abandon()
	}
}

// beginStopping starts the holder's stop time. The caller holds mu.
func (c *Claim) beginStopping() {
	stopping, cancel := context.WithTimeout(context.Background(), c.stopTime())
	context.AfterFunc(stopping, c.finished)
	c.stopping = stopping
	c.finished = cancel
}

func (c *Claim) stopTime() time.Duration { return cmp.Or(c.spec.StopTime, c.spec.Session.StopTime()) }

// removeWhenStopped starts the removal of an evicted claim when its stop time is over, or its key is gone.
func (c *Claim) removeWhenStopped(life context.Context) {
	ctx, cancel := ctxjoin.WithCancel(c.stopping, life)
	defer cancel()
	if c.spec.Set {
		<-ctx.Done()
	} else {
		AwaitDeletion(ctx, c.spec.Client, c.Key(0), c.Token())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removal().Abandon()
	c.finished()
}

// awaitHolder waits until the holder of an aborted or evicted claim has released it, or has had the stop time.
func (c *Claim) awaitHolder() {
	<-c.stopping.Done()
	if errors.Is(c.stopping.Err(), context.DeadlineExceeded) {
		c.spec.Client.Logger().Warn(loglimit.OverrunWarning, "key", c.Key(0), "stop_time", c.stopTime())
	}
}

// AwaitDeletion waits until the key that was created at token is gone, and returns true. Otherwise it returns false when ctx
// ends, and no sooner, even if the key cannot be read.
func AwaitDeletion(ctx context.Context, c *client.Client, key string, token client.Revision) bool {
	isOther := func(kv client.KV) bool { return kv.CreateRevision != token } // a deletion has no create revision
	endsKey := func(ev client.Event) bool { return isOther(ev.KV) }
	for u, err := range follow.Held(ctx, c, follow.Config{Key: key}, nil) {
		if err != nil {
			break
		}
		missing := u.Reset && (len(u.KVs) == 0 || isOther(u.KVs[0]))
		if missing || slices.ContainsFunc(u.Events, endsKey) {
			return true
		}
	}
	<-ctx.Done()
	return false
}
