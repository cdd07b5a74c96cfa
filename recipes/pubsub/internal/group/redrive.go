package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/retention"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errGone means that a dead letter was redriven or deleted meanwhile.
var errGone = errors.New("dead letter is gone")

// Redrive is the request to replace a group's dead letter by a copy of its message.
type Redrive struct {
	Topic *store.Handle
	Group string
	// Letter is identified by its key and create revision.
	Letter client.KV
	// Publish stages the copy.
	Publish func(*client.Tx, *store.Message) error
}

// Do deletes the letter and publishes the copy in one transaction. While the copy does not fit, it waits until ctx's deadline
// or the client's request timeout. It does nothing if the letter is gone.
func (r Redrive) Do(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, r.Topic.Client)
	defer cancel()
	var refusal error
	for n := 0; ; n++ {
		err := r.try(ctx, n > 0)
		switch {
		case err == nil, errors.Is(err, errGone):
			return nil
		case errors.Is(err, client.ErrUncertain):
			return err
		case errors.Is(err, retention.ErrNoRoom), refusal == nil && errors.Is(err, client.ErrConflict):
			refusal = err
		case errors.Is(err, client.ErrConflict): // other redrives have taken the room
		case refusal == nil || ctx.Err() == nil || r.Topic.Client.Trouble() != nil:
			return err
		}
		if !retry.Pause(ctx, n) {
			return fmt.Errorf("%w: %w", retry.Why(ctx), refusal)
		}
	}
}

// try commits the transaction, or returns retention.ErrNoRoom. A repeated attempt reads the limits again: a change of them
// may have caused the conflict, or made room.
func (r Redrive) try(ctx context.Context, repeated bool) error {
	return r.Topic.Client.Update(client.WithReserve(ctx), func(tx *client.Tx) error {
		m, err := r.takeLetter(tx)
		if err != nil {
			return err
		}
		if repeated {
			_, err = r.Topic.Refresh(tx.Context())
		}
		repeated = true
		if err == nil {
			err = r.stage(tx, m)
		}
		if errors.Is(err, store.ErrNoTopic) || errors.Is(err, client.ErrClusterChanged) {
			return cmp.Or(tx.CheckReads(), err) // the letter may have gone with its topic
		}
		return err
	}, client.ExactlyOnce())
}

// takeLetter stages the deletion of the letter, and returns the copy of its message.
func (r Redrive) takeLetter(tx *client.Tx) (*store.Message, error) {
	kv, err := tx.Get(r.Letter.Key)
	if errors.Is(err, client.ErrNotFound) || err == nil && kv.CreateRevision != r.Letter.CreateRevision {
		return nil, errGone
	}
	if err != nil {
		return nil, err
	}
	_, m := ParseLetter(kv.Value)
	if m.Damaged != nil {
		return nil, m.Damaged
	}
	tx.Delete(r.Letter.Key)
	return copyFor(r.Group, m, kv.ModRevision), nil
}

// stage stages the copy if it fits. Publish comes first, because it reads the topic's settings if they are outdated.
func (r Redrive) stage(tx *client.Tx, m *store.Message) error {
	if err := r.Publish(tx, m); err != nil {
		return err
	}
	return retention.RequireRoom(tx, r.Topic, r.Group, m)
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
