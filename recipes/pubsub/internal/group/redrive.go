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

// Redrive is the request to replace dead letters of a group by copies of their messages.
type Redrive struct {
	Topic *store.Handle
	Group string
	// Publish stages a copy.
	Publish func(*client.Tx, *store.Message) error
}

// Write redrives letters in their order, and returns how many. They are identified by their keys and create revisions, and
// those that are gone are skipped. It takes one transaction if all copies fit into the topic.
func (r Redrive) Write(ctx context.Context, letters []client.KV) (redriven int, _ error) {
	for len(letters) > 0 {
		s, err := r.advance(ctx, letters)
		if err != nil {
			return redriven, err
		}
		redriven += s.redriven
		letters = s.rest
	}
	return redriven, nil
}

// step is the outcome of one transaction.
type step struct {
	redriven int
	rest     []client.KV // the letters that still exist
}

// advance deletes some of the letters and publishes their copies, in one transaction. While no copy fits, it waits until ctx's
// deadline or the client's request timeout.
func (r Redrive) advance(ctx context.Context, letters []client.KV) (step, error) {
	ctx, cancel := retry.Bounded(ctx, r.Topic.Client)
	defer cancel()
	var refusal error
	for n := 0; ; n++ {
		s, err := r.try(ctx, letters, n > 0)
		switch {
		case err == nil:
			return s, nil
		case errors.Is(err, client.ErrUncertain):
			return step{}, err
		case errors.Is(err, retention.ErrNoRoom), refusal == nil && errors.Is(err, client.ErrConflict):
			refusal = err
		case errors.Is(err, client.ErrConflict): // other redrives have taken the room
		case refusal == nil || ctx.Err() == nil || r.Topic.Client.Trouble() != nil:
			return step{}, err
		}
		if !retry.Pause(ctx, n) {
			return step{}, fmt.Errorf("%w: %w", retry.Why(ctx), refusal)
		}
	}
}

// try commits the transaction, or returns retention.ErrNoRoom. A repeated attempt reads the limits again: a change of them
// may have caused the conflict, or made room.
func (r Redrive) try(ctx context.Context, letters []client.KV, repeated bool) (s step, _ error) {
	err := r.Topic.Client.Update(client.WithReserve(ctx), func(tx *client.Tx) error {
		s = step{}
		existing, err := r.read(tx.Context(), letters)
		if err != nil || len(existing) == 0 {
			return err
		}
		if repeated {
			_, err = r.Topic.Refresh(tx.Context())
		}
		repeated = true
		if err == nil {
			s.redriven, err = r.stage(tx, existing)
			s.rest = existing[s.redriven:]
		}
		if errors.Is(err, store.ErrNoTopic) || errors.Is(err, client.ErrClusterChanged) {
			return cmp.Or(r.checkExist(tx.Context(), existing), err) // the letters may have gone with their topic
		}
		return err
	}, client.ExactlyOnce())
	return s, err
}

// read returns those of the letters that still exist, each once and with its value.
func (r Redrive) read(ctx context.Context, letters []client.KV) (existing []client.KV, _ error) {
	txn := r.Topic.Client.Txn()
	for _, l := range letters {
		txn.Then(client.OpGet(l.Key))
	}
	res, err := txn.Commit(ctx)
	if err != nil {
		return nil, err
	}
	seen := make(map[string]bool)
	for i, l := range letters {
		found := res.Results[i].Get.KVs
		if len(found) > 0 && found[0].CreateRevision == l.CreateRevision && !seen[l.Key] {
			seen[l.Key] = true
			existing = append(existing, found[0])
		}
	}
	return existing, nil
}

// checkExist returns client.ErrConflict if any of the letters is gone.
func (r Redrive) checkExist(ctx context.Context, letters []client.KV) error {
	existing, err := r.read(ctx, letters)
	if err == nil && len(existing) < len(letters) {
		return client.ErrConflict
	}
	return err
}

// stage stages the first letters whose copies fit, and returns how many. The first Publish precedes the measurement, because
// it reads the topic's settings if they are outdated.
func (r Redrive) stage(tx *client.Tx, letters []client.KV) (int, error) {
	copies, err := r.copiesOf(letters)
	if err != nil {
		return 0, err
	}
	if err := r.replace(tx, letters[0], copies[0]); err != nil {
		return 0, err
	}
	n, err := retention.RequireRoom(tx, r.Topic, r.Group, copies)
	if err != nil {
		return 0, err
	}
	for i := 1; i < n; i++ {
		if err := r.replace(tx, letters[i], copies[i]); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// copiesOf returns the copies of the letters that precede the first damaged one, or an error if that is the first.
func (r Redrive) copiesOf(letters []client.KV) (copies []*store.Message, _ error) {
	for _, kv := range letters {
		_, m := ParseLetter(kv.Value)
		switch {
		case m.Damaged == nil:
			copies = append(copies, copyFor(r.Group, m, kv.ModRevision))
		case len(copies) > 0:
			return copies, nil
		default:
			return nil, fmt.Errorf("dead letter %s: %w", r.Topic.Keys.Group(r.Group).DeadOffset(kv.Key), m.Damaged)
		}
	}
	return copies, nil
}

// replace stages the deletion of a letter that is as it was read, and the publication of its copy.
func (r Redrive) replace(tx *client.Tx, letter client.KV, m *store.Message) error {
	tx.If(client.ModRevision(letter.Key).Equal(letter.ModRevision))
	tx.Delete(letter.Key)
	return r.Publish(tx, m)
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
