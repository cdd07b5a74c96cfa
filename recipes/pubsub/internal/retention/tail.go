package retention

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	tailPollMax = 250 * time.Millisecond
	tailTimeout = 750 * time.Millisecond // limits how long a tail delays Client.Close
)

// watchTail marks the tail, the messages after this client's last pass, when the client stops publishing or is closed.
// Client.Close waits for one mark at most: later messages count as published at the next pass.
func (tr *Trimmer) watchTail(sc *schedule) {
	if tr.handle.Retention().Age <= 0 {
		return
	}
	watching := sc.watchingTail.Swap(true)
	if watching {
		return
	}
	c := tr.handle.Client
	done := c.Cleanup()
	err := c.Go(func(ctx context.Context) {
		defer done()
		tr.awaitTail(c.Closing(), sc)
		if !c.Closed() {
			sc.watchingTail.Store(false)
		}
		if sc.messages.Load() > 0 {
			_ = tr.markTail(ctx) // the messages then count as published at the next pass
		}
	})
	if err != nil {
		done()
	}
}

// awaitTail returns when a pass has taken all messages, no message has started the pass that is due, or ctx ends.
func (tr *Trimmer) awaitTail(ctx context.Context, sc *schedule) {
	for poll := time.Millisecond; backoff.Sleep(ctx, poll); poll = min(2*poll, tailPollMax) {
		if sc.messages.Load() == 0 || sc.sinceAttempt() >= tr.limits().idleAfter() {
			return
		}
	}
}

// markTail gives the records since the last pass an age mark. Unlike a pass it does not raise the floor, so any number of
// short-lived publishers can call it.
func (tr *Trimmer) markTail(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, tailTimeout)
	defer cancel()
	tr.Wait(ctx)
	t := tr.handle.Last()
	s, err := t.State(ctx)
	if err != nil || s.Retention.Age <= 0 {
		return err
	}
	guard, err := loadGuard(ctx, topicStore{t}, &s.History, s.Retention.Age)
	if err != nil {
		return err
	}
	return updateGuard(ctx, topicStore{t}, guard, s.Revision, regularPass)
}
