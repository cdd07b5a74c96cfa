//go:build integration

package delivery

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

const (
	// frozenKey makes transactions fail while it exists. A condition on its absence can become true again.
	frozenKey = "frozen"
	// sharedKey is read and written by every fifth transaction. A condition on its revision stays false.
	sharedKey = "shared"

	// manyAttempts keeps all items but the bad ones from becoming dead letters.
	manyAttempts = 1000
	// handlerTimeout is that of the consumers that have one. Slow and hung calls exceed it.
	handlerTimeout = time.Second
	maxPause       = 2 * time.Second // of a backoff, snooze or delay
	// hangTime is how long a hung call ignores its context.
	hangTime = 5 * time.Second
)

var (
	errFailed = errors.New("the handler has failed")
	errBad    = errors.New("the item is bad")
	errFrozen = errors.New("the data is frozen")
)

// handler is the code of the user, without what differs between queues and topics.
type handler struct {
	ledger  *ledger
	random  *random
	discard func(error) error
	snooze  func(time.Duration) error

	failPercent int
	flaky       atomic.Bool // calls fail, snooze, hang or are slow at random
	repaired    atomic.Bool // bad items succeed
}

// handle makes one attempt at an item. commit is to run write in the item's transaction.
func (h *handler) handle(ctx context.Context, it item, commit func(write func(*client.Tx) error) error) error {
	end := h.ledger.begin(ctx, it)
	defer end()
	if err := h.work(ctx); err != nil {
		return err
	}
	if it.isBad() && !h.repaired.Load() {
		return h.discard(errBad)
	}
	h.ledger.succeed(it)
	if !it.hasTx() {
		return nil
	}
	return commit(func(tx *client.Tx) error { return writeEffect(tx, it) })
}

// work takes a random time and may fail. It can succeed although ctx has ended.
func (h *handler) work(ctx context.Context) error {
	backoff.Sleep(ctx, h.random.upTo(100*time.Millisecond))
	if !h.flaky.Load() {
		return nil
	}
	switch {
	case h.random.oneIn(150):
		bubble.Sleep(hangTime)
	case h.random.oneIn(40):
		backoff.Sleep(ctx, handlerTimeout*3/2)
	}
	switch percent := h.random.between(1, 100); {
	case percent <= h.failPercent:
		return errFailed
	case percent <= h.failPercent+5:
		return h.snooze(h.random.upTo(maxPause))
	}
	return nil
}

// backoff is the pause before the next attempt.
func (h *handler) backoff(int) time.Duration { return h.random.upTo(maxPause) }

func writeEffect(tx *client.Tx, it item) error {
	_, err := tx.Get(frozenKey)
	if err == nil {
		return errFrozen
	}
	if !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if it.N%5 == 0 {
		if _, err := tx.Get(sharedKey); err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		tx.Put(sharedKey, nil)
	}
	tx.Put(it.effectKey(), nil)
	return nil
}
