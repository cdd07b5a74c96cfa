package lifecycle

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// DeleteFinished deletes the keys of a finished holder or waiter whose session has ended. They would otherwise block other
// clients for as long as the lease is kept for the session's other holders. It does nothing if the session is live, or its
// lease is gone.
//
// ops must be idempotent, and do only what the lease's revocation would. They are committed in the background. No call waits
// for that, because the revocation follows in any case.
func DeleteFinished(c *client.Client, s *client.Session, ops ...client.Op) {
	ended := s.Err()
	if ended == nil || errors.Is(ended, client.ErrSessionRevoked) || errors.Is(ended, client.ErrClusterChanged) {
		return
	}
	_ = c.Go(func(ctx context.Context) { // fails only after Close
		if Closing(s) {
			ctx = s.RenewalContext() // so that no deletions delay the revocation
		}
		_ = retry.Do(ctx, func() error {
			_, err := c.Txn().Then(ops...).Commit(client.WithReserve(ctx))
			return err
		})
	})
}
