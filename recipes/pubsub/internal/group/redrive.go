package group

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errGone means that a dead letter was redriven or deleted meanwhile.
var errGone = errors.New("dead letter is gone")

// Redrive deletes a group's dead letter, which is identified by its key and create revision, and passes its message to
// publish in the same transaction, unless a replay includes that message. It does nothing if the letter is gone.
func Redrive(ctx context.Context, h *store.Handle, group string, letter client.KV, publish func(*client.Tx, *store.Message) error) error {
	err := h.Client.Update(ctx, func(tx *client.Tx) error {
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
		placement, err := placementIn(tx, h.Keys.Group(group))
		if err != nil {
			return err
		}
		tx.Delete(letter.Key)
		redriven := copyFor(group, m)
		if !placement.Replays(redriven.FailedAt(), kv.ModRevision) {
			return publish(tx, redriven)
		}
		tx.AfterCommit(func(client.Revision) {
			log := store.Recipe.For(h.Client, h.Name).Log
			log.Warn("dead letter was deleted and not published again, because the group's last seek replays its message", "group", group, "offset", m.Offset)
		})
		return nil
	}, client.ExactlyOnce())
	if errors.Is(err, errGone) {
		return nil
	}
	return err
}

// copyFor returns the copy of a dead letter's message that only one group gets.
func copyFor(group string, m *store.Message) *store.Message {
	header := make(map[string]string)
	maps.Copy(header, m.Header)
	header[store.HeaderGroup] = group
	header[store.HeaderOrigin] = m.Offset.String()
	header[store.HeaderUID] = m.UID.String()
	return &store.Message{Key: m.Key, Header: header, Payload: m.Payload}
}

// placementIn reads a group's placement in a transaction, which then conflicts with a Seek.
func placementIn(tx *client.Tx, keys store.GroupKeys) (store.Placement, error) {
	name, err := tx.Get(keys.Name)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return store.Placement{}, err
	}
	loss, err := tx.Get(keys.Loss)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return store.Placement{}, err
	}
	return store.ParsePlacement(name, loss), nil
}

// placementFor reads the group's placement if one of the messages was redriven to it. Otherwise it returns the zero value.
func (m *member) placementFor(ctx context.Context, messages []*store.Message) (store.Placement, error) {
	redriven := func(msg *store.Message) bool { return msg.Header[store.HeaderGroup] == m.Name }
	if !slices.ContainsFunc(messages, redriven) {
		return store.Placement{}, nil
	}
	return m.topic.Placement(ctx, m.keys)
}
