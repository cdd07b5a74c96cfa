package group

import (
	"context"
	"errors"
	"maps"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errGone means that a dead letter was redriven or deleted meanwhile.
var errGone = errors.New("dead letter is gone")

// Redrive deletes a group's dead letter, which is identified by its key and create revision, and passes its message to
// publish in the same transaction. It does nothing if the letter is gone.
func Redrive(ctx context.Context, c *client.Client, group string, letter client.KV, publish func(*client.Tx, *store.Message) error) error {
	err := c.Update(client.WithReserve(ctx), func(tx *client.Tx) error {
		kv, err := tx.Get(letter.Key)
		if errors.Is(err, client.ErrNotFound) || err == nil && kv.CreateRevision != letter.CreateRevision {
			return errGone
		}
		if err != nil {
			return err
		}
		_, m := ParseLetter(kv.Value)
		if m.Damaged != nil {
			return m.Damaged
		}
		tx.Delete(letter.Key)
		return publish(tx, copyFor(group, m, kv.ModRevision))
	}, client.ExactlyOnce())
	if errors.Is(err, errGone) {
		return nil
	}
	return err
}

// copyFor returns the copy of a dead letter's message that only one group gets.
func copyFor(group string, m *store.Message, buried client.Revision) *store.Message {
	header := make(map[string]string)
	maps.Copy(header, m.Header)
	header[store.HeaderGroup] = group
	header[store.HeaderOrigin] = m.Offset.String()
	header[store.HeaderBuried] = strconv.FormatInt(int64(buried), 10)
	header[store.HeaderUID] = m.UID.String()
	return &store.Message{Key: m.Key, Header: header, Payload: m.Payload}
}
