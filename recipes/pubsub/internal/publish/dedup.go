package publish

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// dedupKey returns the key of a dedup id.
func dedupKey(t *store.Topic, id string) string { return t.Keys.Dedup + dedupHash(id) }

// rowWindowKey returns the key that has the window of the outbox row with a dedup id.
func rowWindowKey(t *store.Topic, id string) string { return t.Keys.RowWindows + dedupHash(id) }

func dedupHash(id string) string {
	sum := sha256.Sum256([]byte(id))
	return hex.EncodeToString(sum[:16])
}

// checkDedup returns store.ErrDuplicate if the dedup id of a message is taken. The empty one never is. It lets a relayed
// message take the id from a row whose window does not cover the message's row.
func (w *Writer) checkDedup(ctx context.Context, t *store.Topic, d *Draft) error {
	if d.Dedup == "" {
		return nil
	}
	kv, err := t.Windows().Holder(ctx, dedupKey(t, d.Dedup))
	if err != nil || kv.Key == "" {
		return err
	}
	refuses, err := portable.Refuses(ctx, w.client, kv, rowWindowKey(t, d.Dedup), d.rowWindow.Start)
	if err != nil {
		return err
	}
	if refuses {
		return w.duplicate(d.Dedup, kv)
	}
	d.endedWindow = kv.ModRevision
	return nil
}

// dedupAvailable is the condition that a message may take its dedup key.
func dedupAvailable(key string, d *Draft) client.Compare {
	if d.endedWindow == 0 {
		return client.Missing(key)
	}
	return client.ModRevision(key).Less(d.endedWindow + 1)
}

// preferDuplicate replaces a refusal for lack of space by store.ErrDuplicate, if the message's dedup id is taken. A caller
// that repeats a message thus learns that its first one was published, even if that has filled the store.
func (w *Writer) preferDuplicate(ctx context.Context, refusal error, d *Draft) error {
	if !errors.Is(refusal, client.ErrNoSpace) || errors.Is(refusal, client.ErrUncertain) {
		return refusal
	}
	if err := w.checkDedup(ctx, w.conf.Topic.Last(), d); errors.Is(err, store.ErrDuplicate) {
		return err
	}
	return refusal
}

// refuseDuplicate returns the error of a commit that has found its dedup key: errRefused if the key's window is over.
func (w *Writer) refuseDuplicate(ctx context.Context, c *commit, kv client.KV) error {
	gone, err := c.topic.Windows().Expire(ctx, kv.Lease)
	switch {
	case err != nil:
		return err
	case gone:
		return errRefused
	}
	return w.duplicate(c.dedup, kv)
}

// duplicate returns the error for a dedup id whose key exists.
func (w *Writer) duplicate(id string, kv client.KV) error {
	first, _ := sequence.ParseID(string(kv.Value)) // the index is zero if it cannot be read
	return w.conf.Duplicate(id, store.Offset{Revision: kv.ModRevision, Index: first.Count})
}
