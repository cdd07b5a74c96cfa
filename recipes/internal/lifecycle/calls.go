package lifecycle

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Session returns the client's default session for a wait: it tries until the cluster responds or ctx ends. trouble, which
// may be nil, is told of each failed attempt. A request calls it with its bounded context.
func Session(ctx context.Context, c *client.Client, trouble func(error)) (s *client.Session, err error) {
	err = retry.Do(ctx, func() error {
		s, err = c.Session(ctx)
		if err != nil && trouble != nil && ctx.Err() == nil && errclass.Outage.Has(err) {
			trouble(err)
		}
		return err
	})
	return s, retry.NotApplied(err)
}

// Final returns the context of the request that ends a call such as Do or Run, which releases what the call held. It keeps
// the deadline of ctx, and lasts for RequestTimeout at most. It outlasts a cancellation of ctx, the usual way to shut down,
// unless the cluster is known to be unreachable.
func Final(ctx context.Context, c *client.Client) (context.Context, context.CancelFunc) {
	deadline := time.Now().Add(c.RequestTimeout())
	if own, ok := ctx.Deadline(); ok && own.Before(deadline) {
		deadline = own
	}
	if c.Trouble() == nil {
		ctx = context.WithoutCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline)
}

// lateTimeout limits a request whose context had already ended. Several in a row must fit into a shutdown.
const lateTimeout = time.Second

// GivingUp returns the context of a request with which a program gives up a handle, so that any ctx serves. The end of the
// handle's context does not end it. If ctx has ended before the call, as at a shutdown, it lasts for a second, unless the
// cluster is known to be unreachable.
func GivingUp(ctx, handle context.Context, c *client.Client) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil && c.Trouble() == nil {
		return context.WithTimeout(context.WithoutCancel(ctx), min(lateTimeout, c.RequestTimeout()))
	}
	return ctxjoin.WithoutCancelFrom(ctx, handle)
}

// Expired reports whether the deadline of ctx has passed, which also ends the context of [Final].
func Expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && !time.Now().Before(deadline)
}
