package lifecycle

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
)

// Rejoin is for a waiter whose wait on the client's default session s has failed with err. A session is lost one stop time
// before its lease can expire, but a waiter has nothing to stop. Rejoin therefore tries to get the next session until that
// expiry. It returns nil if the waiter is to join the queue again, and otherwise the error of the wait.
func Rejoin(ctx context.Context, c *client.Client, s *client.Session, err error) error {
	lost, ok := errors.AsType[*client.SessionError](err)
	if !ok || lost.ID != s.ID() || !errors.Is(lost, client.ErrSessionExpired) || ctx.Err() != nil {
		return err
	}
	limited, cancel := context.WithDeadline(ctx, lost.Renewed.Add(s.TTL()))
	defer cancel()
	if limited.Err() != nil {
		return err
	}
	_, failure := Session(limited, c, nil)
	switch {
	case failure == nil:
		return nil
	case ctx.Err() != nil, errors.Is(failure, client.ErrClosed):
		return errors.Join(err, failure)
	}
	return err
}
