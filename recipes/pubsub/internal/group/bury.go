package group

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errBuried starts the error of a dead letter that Bury has made.
var errBuried = errors.New("buried by an operator")

// Bury makes an unhandled message of a group a dead letter. Like Seek, it changes the cursor and writes GroupKeys.Moved,
// which makes the partition's owner stop its calls and read the cursor again.
func Bury(ctx context.Context, t *store.Topic, name string, o store.Offset) error {
	ctx, cancel := retry.Bounded(client.WithReserve(ctx), t.Client)
	defer cancel()
	b := &burial{topic: t, group: name, keys: t.Keys.Group(name), offset: o}
	return retry.Do(ctx, func() error {
		err := b.find(ctx)
		if err != nil || b.message == nil {
			return err
		}
		// The owner cannot keep winning: its window ends a limited number of messages after this one.
		conflict := func(err error) bool { return errors.Is(err, client.ErrConflict) }
		return retry.While(ctx, conflict, func() error { return b.try(ctx) })
	})
}

// burial is one call of Bury.
type burial struct {
	topic  *store.Topic
	group  string
	keys   store.GroupKeys
	offset store.Offset

	message  *store.Message // set by find
	admitted bool           // the store has room for the letter
}

// find reads the message. It leaves that nil if only its dead letter is left.
func (b *burial) find(ctx context.Context) error {
	b.message = nil
	state, err := b.topic.State(ctx)
	if err != nil {
		return err
	}
	progress, err := b.topic.Progress(ctx, store.Consumer{Name: b.group})
	if err != nil {
		return err
	}
	found, err := b.topic.Find(ctx, &state.History, store.AllPartitions, b.offset)
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return b.explainAbsence(ctx, &state)
	}
	failing := slices.IndexFunc(found, func(m *store.Message) bool { return progress.Cursor(m.Partition).Failures[b.offset.String()] > 0 })
	b.message = found[max(failing, 0)]
	if !b.message.For(b.group) {
		return fmt.Errorf("%w: the message was redriven for group %q", store.ErrNoMessage, b.message.Header[store.HeaderGroup])
	}
	return nil
}

// explainAbsence returns the result for a message that the topic does not have.
func (b *burial) explainAbsence(ctx context.Context, state *store.State) error {
	res, err := b.topic.Commit(ctx, client.OpGet(b.keys.DeadLetter(b.offset), client.CountOnly()))
	switch {
	case err != nil:
		return err
	case res.Results[0].Get.Count > 0:
		return nil
	case b.offset.Revision > b.topic.Created && b.offset.Revision <= state.History.Trimmed.Until:
		return fmt.Errorf("%w: the topic is trimmed up to revision %d", store.ErrNoMessage, state.History.Trimmed.Until)
	}
	return fmt.Errorf("%w: the topic has no such message", store.ErrNoMessage)
}

// try reads the cursor, and stores the letter if the message is unhandled. It returns client.ErrConflict if the cursor has
// changed in between.
func (b *burial) try(ctx context.Context) error {
	m := b.message
	cursorKey := b.keys.Cursor(m.Partition)
	key := b.keys.DeadLetter(newLetter(m, 0, errBuried).Offset)
	res, err := b.topic.Commit(ctx, client.OpGet(cursorKey), client.OpGet(key, client.Prefix()))
	if err != nil {
		return err
	}
	cursors, letters := res.Results[0].Get.KVs, res.Results[1].Get.KVs
	if len(cursors) == 0 {
		return store.ErrNoGroup
	}
	cur, err := store.ParseCursor(cursors[0].Value)
	if err != nil {
		return err
	}
	if m.Offset.Revision <= cur.Revision || cur.Handled(m.Offset) {
		if slices.ContainsFunc(letters, func(kv client.KV) bool { return isLetterOf(kv, m) }) {
			return nil
		}
		return fmt.Errorf("%w: the message is already handled", store.ErrNoMessage)
	}
	letter := b.letter(&cur)
	if err := b.admit(ctx, letter); err != nil {
		return err
	}
	cur.Ack(m.Offset)
	cur.Edited = true
	res, err = b.topic.Txn().If(client.ModRevision(cursorKey).Equal(cursors[0].ModRevision)).Then(
		client.OpPut(cursorKey, cur.Encode()),
		client.OpPut(letterKey(key, letters, m), letter),
		client.OpPut(b.keys.Moved, []byte("bury "+m.Offset.String())),
	).Commit(ctx)
	if err == nil && !res.Succeeded {
		return client.ErrConflict
	}
	return err
}

// letter returns the value of the dead letter, with what the cursor has about the message's attempts.
func (b *burial) letter(cur *store.Cursor) []byte {
	cause := errBuried
	if last := cur.LastError(b.offset); last != "" {
		cause = fmt.Errorf("%w; last error: %s", errBuried, last)
	}
	offset := b.offset.String()
	value, _ := json.Marshal(newLetter(b.message, cur.Failures[offset]+cur.Crashes[offset], cause)) // no field can fail to encode
	return value
}

// admit returns client.ErrNoSpace if the letter would take the part of the reserve that successes need.
func (b *burial) admit(ctx context.Context, letter []byte) error {
	if b.admitted {
		return nil
	}
	record := space.Record{Kind: space.Urgent, Size: int64(len(letter)) + letterKeyBytes, Prefixes: []string{b.keys.DeadLetters}}
	err := space.Of(b.topic.Client, b.topic.Keys.Prefix).AdmitRecord(ctx, record)
	b.admitted = err == nil
	return err
}
