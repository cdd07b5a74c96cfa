package group

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// commit is commitOnce, again while the store is full. Others can write the cursor in between.
func (call *Call) commit(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	iv := call.invoker
	waiting, cancel := ctxjoin.WithCancel(ctx, iv.life.handling)
	defer cancel()
	return attempt.AwaitSpace(waiting, func(err error) { iv.repeat(ds, err) }, func() error { return call.commitOnce(ctx, ds, fn) })
}

// commitOnce waits for the cursor's turn, and runs fn in a transaction that also stores the messages as handled.
func (call *Call) commitOnce(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	iv := call.invoker
	if call.state.Load() == callAbandoned {
		return store.ErrLost
	}
	if iv.tracker.committed(ds...) {
		return attempt.ErrHandled
	}
	began := time.Now()
	inTime := ctx.Err() == nil
	if err := iv.cursor.lock(ctx); err != nil {
		call.starved.Store(inTime)
		return err
	}
	defer iv.cursor.unlock()
	waited := time.Since(began)
	if iv.tracker.committed(ds...) { // by the transaction that had the turn
		return attempt.ErrHandled
	}
	if iv.life.failure() != nil {
		return store.ErrLost
	}
	entered := call.state.CompareAndSwap(callRunning, callInTx)
	if !entered {
		return store.ErrLost
	}
	defer call.state.CompareAndSwap(callInTx, callRunning)
	err := iv.cursor.update(ctx, ds, fn)
	timedOut := err != nil && inTime && ctx.Err() != nil
	call.starved.Store(timedOut && waited > time.Since(began)/2)
	switch {
	case err == nil:
		iv.tracker.doneByCommit(ds...)
	case errors.Is(err, store.ErrMoved), attempt.IsLost(err, store.ErrLost):
		iv.life.fail(err)
		return errors.Join(store.ErrLost, err)
	case errors.Is(err, client.ErrUncertain): // the cursor must be read again
		iv.life.fail(err)
	}
	return err
}
