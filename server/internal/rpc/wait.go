package rpc

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/admit"
)

const (
	// A call stops waiting this part of its time before its deadline, but no more than deadlineMarginMax. Its client then
	// learns that nothing was done.
	deadlineMarginDivisor = 10
	deadlineMarginMax     = 500 * time.Millisecond
	// streamPatience is how long a message of a lasting stream waits, and a call that one makes on its caller's behalf.
	streamPatience = 10 * time.Second
	// pipePatience is how long a request on a pipe waits to be admitted. Its deadline is unknown, and its client repeats it.
	pipePatience = 250 * time.Millisecond
	// waitingCallBytes is what a call that waits takes beside its request: a goroutine with a small stack, and gRPC's stream.
	waitingCallBytes = 10 << 10
)

// waitContext returns the context of a wait for the pool. It ends after patience, unless that is zero, or shortly before ctx.
func waitContext(ctx context.Context, patience time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		left -= min(left/deadlineMarginDivisor, deadlineMarginMax)
		if patience == 0 || left < patience {
			return context.WithTimeout(ctx, left)
		}
	}
	if patience == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, patience)
}

// take adds n to h in its account's turn. A call that runs out of time gets the refusal.
func (c *call) take(h *admit.Hold, n int64, refusal error) error {
	if h.TryTake(n) {
		return nil
	}
	ctx, cancel := waitContext(c, c.patience)
	defer cancel()
	switch err := h.Take(ctx, n); {
	case err == nil:
		return nil
	case c.Err() != nil:
		return wireError(c.Err())
	}
	return h.Account().Refuse(h.Kind(), n, refusal)
}

// acquire sets h to want bytes. No call holds that memory while it waits for more: it returns all, pays for the resident
// bytes that it has in fact as for a stream, and asks for the whole. After an error h is empty.
func (c *call) acquire(h *admit.Hold, want, resident int64, refusal error) error {
	switch has := h.Amount(); {
	case want <= has:
		h.Resize(want)
		return nil
	case has == 0 && h.TryTake(want), has > 0 && h.Grow(want-has):
		return nil
	}
	parked, err := c.link.park(h, resident, refusal)
	if err != nil {
		return err
	}
	defer c.link.unpark(&parked)
	return c.take(h, want, refusal)
}

// makeLasting charges what a call holds as for a stream, or returns the refusal. As Calls, the memory of a call that
// lasts would keep out the call that ends it.
func (c *call) makeLasting() error {
	if c.held.Kind() != admit.Calls {
		return nil
	}
	a, bytes := c.held.Account(), c.held.Amount()
	kept := a.Hold(admit.Streams)
	if !kept.Grow(bytes) {
		return a.Refuse(admit.Streams, bytes, errStreamsFull)
	}
	c.held.Release()
	c.held = kept
	return nil
}

// park releases h, and charges its account for the resident bytes of a call that is going to wait. One small such call is
// part of what a connection costs, so that an account full of streams can still make calls.
func (l *link) park(h *admit.Hold, resident int64, refusal error) (admit.Hold, error) {
	defer h.Release()
	parked := h.Account().Hold(admit.Streams)
	first := l.parked.Add(1) == 1
	if first && resident <= l.unreadCallBytes() {
		parked.Resize(resident)
	} else if !parked.Grow(resident) {
		l.parked.Add(-1)
		return parked, h.Account().Refuse(admit.Streams, resident, refusal)
	}
	return parked, nil
}

func (l *link) unpark(parked *admit.Hold) {
	l.parked.Add(-1)
	parked.Release()
}
