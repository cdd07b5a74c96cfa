package locktest

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// isGuess says that the call creates a key without a look at the line.
func (c *call) isGuess() bool { return c.isCreate() && len(c.req.(*pb.TxnRequest).Success) == 1 }

// A lock that was free again and again is expected to be. That changes nothing when
// it is not, or when the answer is lost.
func testUsuallyFree(t *testing.T, h *harness) {
	var guesses atomic.Int32
	var drop atomic.Bool
	w := wire{before: func(_ context.Context, c *call) fate {
		if c.isGuess() {
			if guesses.Add(1); drop.Swap(false) {
				return answerDropped
			}
		}
		return arrives
	}}
	l := lock.New(h.client(w.config()), "job")
	accustom := func() {
		for guesses.Store(0); guesses.Load() == 0; {
			h.release(h.acquire(l))
		}
	}

	accustom()
	other := h.acquire(lock.New(h.c, "job"))
	waiter := h.start(h.ctx, l)
	h.awaitKeys("job/", 2)
	waiter.stillWaits()
	h.release(other)
	h.release(waiter.success())
	h.release(h.acquire(l))
	require.EqualValues(t, 2, guesses.Load(), "none after the wrong one")

	accustom()
	drop.Store(true)
	held := h.acquire(l)
	require.False(t, drop.Load())
	require.EqualValues(t, h.awaitKeys("job/", 1)[0].CreateRevision, held.Token())
	h.release(held)
	h.awaitKeys("job/", 0)
}

// The holder's key and the waiter's go in one revision: the event that the waiter
// waits for is not its turn, but that of the one behind it.
func testBothGone(t *testing.T, h *harness) {
	holder := h.acquire(lock.New(h.c, "job"))
	waiter := h.start(h.ctx, lock.New(h.client(client.Config{}), "job"))
	place := h.awaitKeys("job/", 2)[1]
	behind := h.start(h.ctx, lock.New(h.client(client.Config{}), "job"))
	h.awaitKeys("job/", 3)
	_, err := h.c.Txn().Then(client.OpDelete(holder.Key()), client.OpDelete(place.Key)).Commit(h.ctx)
	require.NoError(t, err)
	require.Equal(t, lock.ErrDeleted, lostReason(t, waiter.failure()))
	h.release(behind.success())
}
