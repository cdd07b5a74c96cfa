package group

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// The values of commitState.phase.
const (
	callRunning   = iota // no transaction of the call is running
	callInTx             // a transaction of the call is running, and holds the cursor's lock
	callAbandoned        // the consumer no longer waits for the handler, and refuses its transactions
)

// commitState is what the committer records about one call of the handler.
type commitState struct {
	phase atomic.Int32
	// starved means that the call's last transaction timed out mostly because other writes held the cursor's lock.
	starved atomic.Bool
}

func (s *commitState) abandoned() bool { return s.phase.Load() == callAbandoned }

// committer records the messages that a handler finishes while it still runs: in a transaction together with the
// handler's own writes, or without one. It is the only part of the consumer that a [Call] holds. A committer is immutable and
// safe for concurrent use.
type committer struct {
	life    *lifetime
	tracker *tracker
	cursor  *cursorWriter
	// countRepeat counts and reports a commit that is tried again.
	countRepeat func(d *delivery, cause error)
}

// commit runs fn in a transaction that also stores the messages as handled. While the store is full, commit tries again,
// and does not hold the cursor's lock between the tries.
func (c *committer) commit(ctx context.Context, state *commitState, ds []*delivery, fn attempt.TxFunc) error {
	waiting, cancel := ctxjoin.WithCancel(ctx, c.life.handling)
	defer cancel()
	onFull := func(err error) { c.countRepeat(ds[0], err) }
	try := func() error { return c.commitOnce(ctx, state, ds, fn) }
	return attempt.AwaitSpace(waiting, onFull, try)
}

// commitOnce takes the cursor's lock, and tries the transaction once. It returns attempt.ErrHandled if one of the
// messages is already committed, and store.ErrLost if the call is abandoned or the consumer has failed.
func (c *committer) commitOnce(ctx context.Context, state *commitState, ds []*delivery, fn attempt.TxFunc) error {
	if state.abandoned() {
		return store.ErrLost
	}
	if c.tracker.committed(ds...) {
		return attempt.ErrHandled
	}

	began := time.Now()
	beganInTime := ctx.Err() == nil
	if err := c.cursor.lock(ctx); err != nil {
		state.starved.Store(beganInTime) // ctx has ended during the wait, unless it had ended before
		return err
	}
	defer c.cursor.unlock()
	lockWait := time.Since(began)

	if c.tracker.committed(ds...) { // by a transaction that held the lock meanwhile
		return attempt.ErrHandled
	}
	if c.life.failure() != nil {
		return store.ErrLost
	}
	entered := state.phase.CompareAndSwap(callRunning, callInTx)
	if !entered { // abandoned meanwhile
		return store.ErrLost
	}
	defer state.phase.CompareAndSwap(callInTx, callRunning)

	err := c.cursor.update(ctx, ds, fn)
	timedOut := err != nil && beganInTime && ctx.Err() != nil
	mostlyWaited := timedOut && lockWait > time.Since(began)/2
	state.starved.Store(mostlyWaited)
	switch {
	case err == nil:
		c.tracker.doneByCommit(ds...)
	case errors.Is(err, store.ErrMoved), attempt.IsLost(err, store.ErrLost): // a Seek has moved the cursor, or the claim is lost
		c.life.fail(err)
		return errors.Join(store.ErrLost, err)
	case errors.Is(err, client.ErrUncertain): // the next consumer must read the cursor to learn the outcome
		c.life.fail(err)
	}
	return err
}

// abandon refuses all further transactions of a call. A running transaction holds the cursor's lock, and may never
// release it. In that case abandon fails the consumer, which gives up its claim on the partition. The transaction cannot
// commit without that claim.
func (c *committer) abandon(state *commitState) {
	before := state.phase.Swap(callAbandoned)
	if before == callInTx {
		c.life.fail(attempt.ErrAbandoned)
		c.cursor.stopWriting()
	}
}

// markHandled marks a message as handled without a transaction. The next write of the cursor stores that.
func (c *committer) markHandled(d *delivery) { c.tracker.succeed(d) }

// handled reports whether a message is handled, with or without a transaction.
func (c *committer) handled(d *delivery) bool { return c.tracker.handled(d) }

// committed reports whether a transaction has stored a message as handled.
func (c *committer) committed(d *delivery) bool { return c.tracker.committed(d) }
