package clienttest

import (
	"errors"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// upper is a codec that is not JSON.
type upper struct{}

func (upper) Encode(v string) ([]byte, error) {
	if v == "" {
		return nil, errors.New("empty")
	}
	return []byte(">" + v), nil
}

func (upper) Decode(b []byte) (string, error) {
	if len(b) == 0 || b[0] != '>' {
		return "", errors.New("no >")
	}
	return string(b[1:]), nil
}

func testTyped(t *testing.T, h *harness) {
	stock := client.NewTyped[int](h.Client, "stock/")
	_, err := stock.Get(h.Ctx, "x")
	require.ErrorIs(t, err, client.ErrNotFound)
	r1, err := stock.Create(h.Ctx, "x", 5)
	require.NoError(t, err)
	require.Equal(t, "5", h.Value("stock/x"))
	_, err = stock.Create(h.Ctx, "x", 6)
	require.ErrorIs(t, err, client.ErrExists)
	r2, err := stock.CompareAndSwap(h.Ctx, "x", r1, 7)
	require.NoError(t, err)
	_, err = stock.CompareAndSwap(h.Ctx, "x", r1, 8)
	require.ErrorIs(t, err, client.ErrConflict)
	item, err := stock.Get(h.Ctx, "x")
	require.NoError(t, err)
	require.Equal(t, client.Item[int]{Key: "x", Value: 7, Revision: r2, CreateRevision: r1}, item)

	// Update keeps the lease, and makes a value where there is none.
	s, err := h.Client.Session(h.Ctx)
	require.NoError(t, err)
	_, err = stock.Put(h.Ctx, "leased", 1, client.WithLease(s.ID()))
	require.NoError(t, err)
	add := func(old int, exists bool) (int, error) { return old + 10, nil }
	item, err = stock.Update(h.Ctx, "leased", add)
	require.NoError(t, err)
	require.Equal(t, 11, item.Value)
	require.Equal(t, s.ID(), item.Lease)
	again, err := stock.Get(h.Ctx, "leased")
	require.NoError(t, err)
	require.Equal(t, item, again)
	item, err = stock.Update(h.Ctx, "new", add, client.ExactlyOnce())
	require.NoError(t, err)
	require.Equal(t, client.Item[int]{Key: "new", Value: 10, Revision: item.Revision, CreateRevision: item.Revision}, item)
	_, err = stock.Update(h.Ctx, "new", func(int, bool) (int, error) { return 0, errStop })
	require.Equal(t, errStop, err)

	items, rev, err := stock.List(h.Ctx)
	require.NoError(t, err)
	require.Len(t, items, 3)
	require.Equal(t, "leased", items[0].Key)
	require.GreaterOrEqual(t, rev, item.Revision)
	require.ErrorIs(t, stock.CompareAndDelete(h.Ctx, "x", r1), client.ErrConflict)
	require.NoError(t, stock.CompareAndDelete(h.Ctx, "x", r2))
	existed, err := stock.Delete(h.Ctx, "x")
	require.NoError(t, err)
	require.False(t, existed)

	// One transaction over values of two types.
	names := client.NewTyped(h.Client, "names/", client.Codec[string](upper{}))
	require.NoError(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		all, err := stock.ListTx(tx, client.Limit(1))
		require.NoError(t, err)
		n, err := stock.GetTx(tx, all[0].Key)
		require.NoError(t, err)
		require.NoError(t, stock.PutTx(tx, "new", n+1))
		stock.DeleteTx(tx, "leased")
		return names.PutTx(tx, "n", "ada")
	}))
	require.Equal(t, "12", h.Value("stock/new"))
	require.Equal(t, ">ada", h.Value("names/n"))
	err = h.Client.Update(h.Ctx, func(tx *client.Tx) error { _ = names.PutTx(tx, "n", ""); return nil })
	require.ErrorContains(t, err, `encode value of key "n": empty`)
	other := h.NewClient(client.Config{})
	err = other.Update(h.Ctx, func(tx *client.Tx) error { stock.DeleteTx(tx, "new"); return nil })
	require.ErrorContains(t, err, "different client")
}

func testTypedWatch(t *testing.T, h *harness) {
	names := client.NewTyped(h.Client, "names/", client.Codec[string](upper{}))
	rev, err := names.Put(h.Ctx, "a", "ada")
	require.NoError(t, err)
	h.Put("names/b", "damaged")
	_, err = names.Delete(h.Ctx, "a")
	require.NoError(t, err)
	_, err = names.Get(h.Ctx, "b")
	var decode *client.DecodeError
	require.ErrorAs(t, err, &decode)
	require.Equal(t, "b", decode.Key)

	n := 0
	for ev, err := range names.Watch(h.Ctx, "", client.Prefix(), client.FromRevision(rev)) {
		switch n++; n {
		case 1:
			require.NoError(t, err)
			require.Equal(t, client.Item[string]{Key: "a", Value: "ada", Revision: rev, CreateRevision: rev}, ev.Item)
			continue
		case 2:
			require.ErrorAs(t, err, &decode)
			require.Equal(t, "b", ev.Item.Key)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, client.EventDelete, ev.Type)
		require.Equal(t, "a", ev.Item.Key)
		break
	}
	require.Equal(t, 3, n)
}

func testTypedListAtRevision(t *testing.T, h *harness) {
	saved := h.Put("stock/x", "1")
	h.Put("stock/x", "2")
	items, rev, err := client.NewTyped[int](h.Client, "stock/").List(h.Ctx, client.AtRevision(saved))
	require.NoError(t, err)
	require.Equal(t, 1, items[0].Value)
	require.Equal(t, saved, rev)
}

func testUpdateKeepsLongNumbers(t *testing.T, h *harness) {
	h.Put("docs/a", `{"changed":9007199254740993,"id":9007199254740993,"ids":[1,1234567890123456789]}`)
	_, err := client.NewTyped[map[string]any](h.Client, "docs/").Update(h.Ctx, "a", func(doc map[string]any, _ bool) (map[string]any, error) {
		doc["changed"] = 1
		return doc, nil
	})
	require.NoError(t, err)
	require.Equal(t, `{"changed":1,"id":9007199254740993,"ids":[1,1234567890123456789]}`, h.Value("docs/a"))

	h.Put("n", "9007199254740993")
	_, err = client.NewTyped[int64](h.Client, "").Update(h.Ctx, "n", func(n int64, _ bool) (int64, error) { return n - 1, nil })
	require.NoError(t, err)
	require.Equal(t, "9007199254740992", h.Value("n"))
}

// erasing is a codec that overwrites its input.
type erasing struct{}

func (erasing) Encode(v string) ([]byte, error) { return []byte(v), nil }

func (erasing) Decode(b []byte) (string, error) {
	defer clear(b)
	return string(b), nil
}

// Watches of one client may share their events. They start at the call, so both get the put.
func testCodecOwnsItsInput(t *testing.T, h *harness) {
	names := client.NewTyped(h.Client, "names/", client.Codec[string](erasing{}))
	watches := []iter.Seq2[client.TypedEvent[string], error]{names.Watch(h.Ctx, "a"), names.Watch(h.Ctx, "a")}
	h.Put("names/a", "ada")
	for _, watch := range watches {
		for ev, err := range watch {
			require.NoError(t, err)
			require.Equal(t, "ada", ev.Item.Value)
			break
		}
	}
}

var errStop = errors.New("stop")
