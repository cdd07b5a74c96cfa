package queuetest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of what Replace and CancelUnique do to a key's dead letters.

// lettersMax is how many letters of a key one call deletes.
const lettersMax = 8

// buryKeyed makes n dead letters of a unique key.
func (h *harness) buryKeyed(q *queue.Queue[string], key string, n int) (ids []queue.ID) {
	h.T.Helper()
	for range n {
		id := h.enqueue(q, "dead", queue.Unique(key))
		require.NoError(h.T, q.Bury(h.Ctx, id))
		ids = append(ids, id)
	}
	return ids
}

// pointers counts the keys that lead from unique keys to dead letters.
func (h *harness) pointers() int {
	h.T.Helper()
	res, err := h.Client.Get(h.Ctx, "q/jobs/u/x/", client.Prefix(), client.CountOnly())
	require.NoError(h.T, err)
	return int(res.Count)
}

// testKeyedLetters: both calls delete the letters of their key and no others, whether or not a job holds the key.
//
// Guarantee of recipes/queue: Dead letters of a key.
func testKeyedLetters(t *testing.T, h *harness) {
	q := h.open()
	other := h.buryKeyed(q, "other", 1)
	changes := map[string]func(){
		"CancelUnique": func() { require.True(t, h.remove(q)) },
		"Enqueue":      func() { h.replace(q, "new") },
		"EnqueueTx": func() {
			require.NoError(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
				_, err := q.EnqueueTx(tx, "new", queue.Unique("k"), queue.Replace())
				return err
			}))
		},
	}
	for name, change := range changes {
		for _, held := range []bool{false, true} {
			h.buryKeyed(q, "k", 1)
			h.enqueue(q, "discarded", queue.Unique("k"))
			h.finishOne(q, queue.Discard(errors.New("failed")))
			if held {
				h.enqueue(q, "holder", queue.Unique("k"))
			}
			change()
			require.Equal(t, other, h.listed(q, queue.Filter{State: queue.Dead}), name)
			require.Equal(t, 1, h.pointers(), name)
			require.Equal(t, name != "CancelUnique", h.remove(q), name)
		}
	}
	n, err := q.Redrive(h.Ctx, queue.Filter{State: queue.Dead})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Zero(t, h.pointers())
}

// testKeyedVoidLetters: the letters that do not fit into the transaction stay listed, and a redrive deletes them.
//
// Guarantee of recipes/queue: Dead letters of a key.
func testKeyedVoidLetters(t *testing.T, h *harness) {
	q := h.open()
	h.buryKeyed(q, "k", lettersMax+2)
	require.True(t, h.remove(q))
	require.Equal(t, 2, h.stats(q).Dead)
	require.False(t, h.remove(q))
	_, err := q.GetUnique(h.Ctx, "k")
	require.ErrorIs(t, err, queue.ErrNotFound)

	later := h.buryKeyed(q, "k", 1)
	n, err := q.Redrive(h.Ctx, queue.Filter{State: queue.Dead})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, later, h.listed(q, queue.Filter{}))
	require.Zero(t, h.stats(q).Dead)
}

// testKeyedLettersFit: the largest batch fits into a transaction, although one of its keys has the most letters and all of
// them have a job to record.
func testKeyedLettersFit(t *testing.T, h *harness) {
	const keys = 18
	q := h.open()
	require.NoError(t, q.KeepFinished(h.Ctx, time.Hour, 1000))
	items := make([]queue.Item[string], keys)
	for i := range items {
		items[i].Opts = []queue.EnqueueOption{queue.Unique(strings.Repeat("k", i+1)), queue.Replace()}
	}
	inBatch := func() error {
		_, err := q.EnqueueBatch(h.Ctx, items...)
		return err
	}
	inTx := func() error {
		return h.Client.Update(h.Ctx, func(tx *client.Tx) error {
			for _, item := range items {
				if _, err := q.EnqueueTx(tx, "", item.Opts...); err != nil {
					return err
				}
			}
			return nil
		}, client.ExactlyOnce())
	}
	require.NoError(t, inBatch())
	for _, replaceAll := range []func() error{inBatch, inTx} {
		require.True(t, h.remove(q))
		h.buryKeyed(q, "k", lettersMax)
		h.enqueue(q, "holder", queue.Unique("k"))
		require.NoError(t, replaceAll())
		require.Zero(t, h.stats(q).Dead)
		require.Equal(t, keys, h.stats(q).Ready)
	}
	require.Len(t, h.listed(q, queue.Filter{State: queue.Replaced}), 2*keys)
	require.Len(t, h.listed(q, queue.Filter{State: queue.Canceled}), 2)
}
