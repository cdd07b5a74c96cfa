package lifecycle

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// promptPart says that a holder finishes promptly if it needs at most a quarter of the stop time.
const promptPart = 4

// Rejoin is for a waiter whose wait on the client's default session s has failed with err. A session is lost one stop time
// before its lease can expire, but a waiter has nothing to stop. Rejoin therefore tries to get the next session until that
// expiry. It returns nil if the waiter is to join the queue again, and otherwise the error of the wait.
//
// The caller may hold something else, such as the first of two locks, and rely on the error to learn of that loss. So it joins
// again only if the holders of all lost sessions finish promptly. Otherwise it gets the error while it still has time to stop.
// Another session can be lost later in the outage, so that is checked again at its end.
func Rejoin(ctx context.Context, c *client.Client, s *client.Session, err error) error {
	lost, ok := errors.AsType[*client.SessionError](err)
	if !ok || lost.ID != s.ID() || !errors.Is(lost, client.ErrSessionExpired) || ctx.Err() != nil {
		return err
	}
	holdersFinish := func() bool { return s.HoldersFinishWithin(ctx, s.StopTime()/promptPart) }
	switch {
	case holdersFinish() && hasSessionBy(ctx, c, lost.Renewed.Add(s.TTL())) && holdersFinish():
		return nil
	case ctx.Err() != nil:
		return errors.Join(err, retry.Why(ctx))
	case c.Closed():
		return errors.Join(err, client.ErrClosed)
	}
	return err
}

// hasSessionBy reports whether the client gets a default session before a deadline.
func hasSessionBy(ctx context.Context, c *client.Client, deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_, err := Session(ctx, c, nil)
	return err == nil && ctx.Err() == nil
}
