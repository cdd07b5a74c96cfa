package lifecycle

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// holdersWait is how long a released key waits for the other holders, so that those that stop together end together.
const holdersWait = 50 * time.Millisecond

// DeleteFinished deletes the keys of a finished holder or waiter whose session has ended. They would otherwise block other
// clients for as long as the lease is kept for the session's other holders. It does nothing if the session is live, or its
// lease is gone.
//
// ops must be idempotent, and do only what the lease's revocation would. They are committed in the background. No call waits
// for that, because the revocation follows in any case.
func DeleteFinished(c *client.Client, s *client.Session, ops ...client.Op) {
	beforeRevocation(c, s, func(ctx context.Context) { commit(ctx, c, ops) })
}

// DeleteReleased is [DeleteFinished] for keys whose deletion admits the next holder. That one may claim other keys of the
// lease, such as a registration's, so the revocation is to delete them all together. DeleteReleased therefore acts only if
// other holders delay the revocation. After a loss, that is not due before the lease could have expired.
func DeleteReleased(c *client.Client, s *client.Session, ops ...client.Op) {
	beforeRevocation(c, s, func(ctx context.Context) {
		if ended, ok := errors.AsType[*client.SessionError](s.Err()); ok && errors.Is(ended, client.ErrSessionExpired) {
			ctx = s.RenewalContext()
			backoff.Sleep(ctx, time.Until(ended.Renewed.Add(s.TTL())))
		}
		if s.HoldersDelayRevocation(ctx, holdersWait) {
			commit(ctx, c, ops)
		}
	})
}

// beforeRevocation runs f in the background if the session has ended and its lease may still exist.
func beforeRevocation(c *client.Client, s *client.Session, f func(context.Context)) {
	ended := s.Err()
	if ended == nil || errors.Is(ended, client.ErrSessionRevoked) || errors.Is(ended, client.ErrClusterChanged) {
		return
	}
	_ = c.Go(func(ctx context.Context) { // fails only after Close
		if Closing(s) {
			ctx = s.RenewalContext() // so that no deletions delay the revocation
		}
		f(ctx)
	})
}

func commit(ctx context.Context, c *client.Client, ops []client.Op) {
	_ = retry.Do(ctx, func() error {
		_, err := c.Txn().Then(ops...).Commit(client.WithReserve(ctx))
		return err
	})
}
