package clienttest

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

var errGone = errors.New("gone")

// A transaction of Begin commits once, tells a conflict from a guard that does not hold, and is over then.
func testBegin(t *testing.T, h *harness) {
	h.Put("a", "1")
	tx := h.Client.Begin(h.Ctx)
	kv, err := tx.Get("a")
	require.NoError(t, err)
	tx.Put("b", append(kv.Value, '2'))
	var hooked client.Revision
	tx.AfterCommit(func(rev client.Revision) { hooked = rev })
	tx.BeforeCommit(func() error {
		tx.Put("c", []byte("3"))
		tx.BeforeCommit(func() error { tx.Put("d", []byte("4")); return nil })
		return nil
	})
	require.Equal(t, 1, tx.Len())
	rev, err := tx.Commit(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, hooked, rev)
	require.Equal(t, "12", h.Value("b"))
	require.Equal(t, "3", h.Value("c"))
	require.Equal(t, "4", h.Value("d"), "a hook of a hook")
	require.GreaterOrEqual(t, h.Client.Seen(), rev)
	_, err = tx.Commit(h.Ctx)
	require.ErrorContains(t, err, "has ended")

	tx = h.Client.Begin(h.Ctx)
	_, err = tx.Get("a")
	require.NoError(t, err)
	tx.Delete("b")
	h.Put("a", "2")
	_, err = tx.Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrConflict)

	tx = h.Client.Begin(h.Ctx)
	tx.Delete("b")
	tx.Require(errGone, client.Missing("a"))
	_, err = tx.Commit(h.Ctx)
	require.ErrorIs(t, err, errGone)
	require.ErrorIs(t, err, client.ErrGuardFailed)
	require.Equal(t, "12", h.Value("b"))

	require.NoError(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		_, err := tx.Commit(h.Ctx)
		require.ErrorContains(t, err, "managed by Update")
		return nil
	}))
}
