package subscribe

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Delivery is a message of a durable subscription, over all the times that it is yielded. It is safe for concurrent use.
type Delivery struct {
	cursor  *Cursor
	offset  store.Offset
	ctx     context.Context // of the subscription
	refusal attempt.Refusal
	repeats atomic.Int64
	endsGap atomic.Bool // once the message is handled, the program has seen every gap so far

	// The cursor's lock protects these.
	committed bool
	inDoubt   bool // the transaction that has committed returned client.ErrUncertain
}

// Commit runs fn in a transaction that also marks the message as handled. It waits while the store is full.
func (m *Delivery) Commit(ctx context.Context, fn attempt.TxFunc) error {
	waiting, cancel := ctxjoin.WithCancel(ctx, m.ctx)
	defer cancel()
	return m.refusal.Track(fn, func(fn attempt.TxFunc) error {
		return attempt.AwaitSpace(waiting, m.repeat, func() error { return m.cursor.commit(ctx, m, fn) })
	})
}

// Done marks the message as handled, unless its transaction was refused.
func (m *Delivery) Done() {
	if m.refusal.Err() == nil {
		m.cursor.done(m.offset, m.endsGap.Load())
	}
}

// KeepGap keeps the cursor's gap beyond the message, which a program may skip unseen. Call it before the program gets that.
func (m *Delivery) KeepGap() { m.endsGap.Store(false) }

func (m *Delivery) repeat(cause error) {
	m.cursor.repeated(m.ctx, m.offset, int(m.repeats.Add(1)), cause)
}

// yieldDurable passes a message to the loop, again while its transaction is refused. A subscription has no dead letters,
// so there is no last attempt.
func (s *subscription) yieldDurable(m *store.Message, before Skipped) error {
	d := &Delivery{cursor: s.durable, offset: m.Offset, ctx: s.ctx}
	d.endsGap.Store(!s.gaps.pending())
	policy := attempt.Policy{Backoff: attempt.RepeatDelay}
	for failures := 0; ; failures++ {
		if !s.yield(m, before, d) {
			return errStopped
		}
		v := policy.Judge(attempt.Result{Refused: d.refusal.Err(), Failures: failures, Repeats: failures})
		if v.Kind == attempt.Done {
			s.durable.done(m.Offset, d.endsGap.Load())
			return nil
		}
		if errors.Is(v.Err, store.ErrTaken) {
			return store.ErrTaken
		}
		if handled, err := s.durable.resolve(s.ctx, m.Offset); handled || err != nil {
			return err
		}
		if v.Kind == attempt.Dead { // Discard has no delay, and no effect here
			v.Delay = policy.Delay(failures + 1)
		}
		d.repeat(v.Err)
		if !backoff.Sleep(s.ctx, v.Delay) {
			return retry.Why(s.ctx)
		}
		// A transaction does not tell why the cursor cannot be written.
		if err := s.durable.flush(s.ctx, 0); err != nil {
			return err
		}
		d.refusal.Set(nil)
		before.Missed = 0 // Gap stays, because the refused transaction may have been the response to it
	}
}
