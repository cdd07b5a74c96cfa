package barrier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// leasePoll is how often awaitNoLease reads the lease.
const leasePoll = 250 * time.Millisecond

// errEarlierMember is why a join waits in awaitEarlierMembers.
var errEarlierMember = errors.New("a lost member of this client still has its key, for the stop time, or for up to a TTL " +
	"if that member has not called Leave or Fail")

// earlierMembers returns the scope in which a client's joins wait for its members of sessions that have ended. It differs
// from base.scope, for which Reset waits too.
func earlierMembers(c *client.Client, name string) lifecycle.Scope {
	return lifecycle.For(c, name+layout.BarrierDir)
}

// awaitEarlierMembers waits until the barrier has no member key of a session of this client that has ended. The barrier would
// count that key as another party, and its deletion would break the generation of the new member.
// The wait also ends with s, the new member's session.
func (b *base) awaitEarlierMembers(ctx context.Context, s *client.Session) error {
	waiting, cancel := ctxjoin.WithCancel(ctx, s.Context())
	defer cancel()
	if earlierMembers(b.client, b.name).Settle(waiting) == nil {
		return nil
	}
	if err := b.checkSession(s); err != nil {
		return err
	}
	return fmt.Errorf("join barrier %q: %w: %w", b.name, errEarlierMember, retry.GaveUp(ctx, b.client))
}

// awaitNoMemberKeys returns when the watch's session has no member key, or the keys cannot be read.
func (sw *sharedWatch) awaitNoMemberKeys(ctx context.Context) {
	conf := follow.Config{
		Key:   sw.store.keys.members + layout.NumberedPrefix(int64(sw.session.ID())),
		Range: client.Prefix(),
		Watch: []client.WatchOption{client.WithoutPuts()},
	}
	keys := 0
	for u, err := range follow.Held(ctx, sw.client, conf, nil) {
		if u.Reset {
			keys = len(u.KVs)
		}
		keys -= len(u.Events)
		if err != nil || keys <= 0 {
			return
		}
	}
}

// awaitNoLease returns when the lease of the watch's session is gone, so that no request can create a key with it, or when the
// lease cannot be read.
func (sw *sharedWatch) awaitNoLease(ctx context.Context) {
	read := func() error {
		_, err := sw.client.TimeToLive(ctx, sw.session.ID())
		return err
	}
	for retry.Do(ctx, read) == nil {
		if !backoff.Sleep(ctx, leasePoll) {
			return
		}
	}
}
