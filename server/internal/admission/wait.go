package admission

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// A call stops waiting this part of its time before its deadline, but no more than deadlineMarginMax. Its client then
	// learns that nothing was done.
	deadlineMarginDivisor = 10
	deadlineMarginMax     = 500 * time.Millisecond
	// streamWaitMax is how long a message of a bidirectional stream waits, and a subcall.
	streamWaitMax = 10 * time.Second
	// pipeWaitMax is how long a request on a pipe waits to be admitted. Its deadline is unknown, and its client repeats it.
	pipeWaitMax = 250 * time.Millisecond
	// waitingCallBytes is what a call that waits takes beside its request: a goroutine with a small stack, and gRPC's stream.
	waitingCallBytes = 10 << 10
)

// waitContext returns the context of a wait for the pool. It ends after waitMax, unless that is zero, or shortly before ctx.
func waitContext(ctx context.Context, waitMax time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, waitBefore(time.Until(deadline), waitMax))
	}
	if waitMax == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, waitMax)
}

// take adds n to h in its account's turn. A call that runs out of time gets the refusal.
func (c *call) take(h *fairshare.Hold, n int64, refusal error) error {
	if h.TryTake(n) {
		return nil
	}
	ctx, cancel := waitContext(c, c.waitMax)
	defer cancel()
	err := h.Take(ctx, n)
	switch {
	case err == nil:
		return nil
	case c.Err() != nil:
		return contextStatus(c.Err())
	}
	return h.Account().Refuse(h.Kind(), n, refusal)
}

// acquire sets h to want bytes. No call holds that memory while it waits for more: it releases h, is charged
// to Streams for the resident bytes that it still occupies, and waits for the whole. After an error h is empty.
func (c *call) acquire(h *fairshare.Hold, want, resident int64, refusal error) error {
	switch has := h.Amount(); {
	case want <= has:
		h.Resize(want)
		return nil
	case has == 0 && h.TryTake(want), has > 0 && h.Grow(want-has):
		return nil
	}
	waiting, err := c.conn.beginWait(h, resident, refusal)
	if err != nil {
		return err
	}
	defer c.conn.endWait(&waiting)
	return c.take(h, want, refusal)
}

// moveToStreams charges what a call holds to Streams, or returns the refusal. As Calls, the memory of a call that
// lasts would keep out the call that ends it.
func (c *call) moveToStreams() error {
	if c.held.Kind() != fairshare.Calls {
		return nil
	}
	a := c.held.Account()
	bytes := c.held.Amount()
	kept := a.Hold(fairshare.Streams)
	if !kept.Grow(bytes) {
		return a.Refuse(fairshare.Streams, bytes, errStreamsFull)
	}
	c.held.Release()
	c.held = kept
	return nil
}

// beginWait releases h, and charges its account for the resident bytes of a call that is going to wait. One small such call is
// part of what a connection costs, so that an account full of streams can still make calls.
func (cc *clientConn) beginWait(h *fairshare.Hold, resident int64, refusal error) (fairshare.Hold, error) {
	defer h.Release()
	waiting := h.Account().Hold(fairshare.Streams)
	first := cc.waiting.Add(1) == 1
	if first && resident <= cc.unreadCallBytes() {
		waiting.Resize(resident)
	} else if !waiting.Grow(resident) {
		cc.waiting.Add(-1)
		return waiting, h.Account().Refuse(fairshare.Streams, resident, refusal)
	}
	return waiting, nil
}

func (cc *clientConn) endWait(waiting *fairshare.Hold) {
	cc.waiting.Add(-1)
	waiting.Release()
}
