package pubsub

import (
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/group"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// BlockedKey is a key whose current message keeps failing, so that its later messages wait. Repair the cause, or call
// [Group.Bury].
//
// A key is blocked from a minute after that message first failed, or sooner once the message has used up a quarter of the
// age, messages or bytes that the topic's [Retention] allows. That ends when the message succeeds, is buried or trimmed,
// or [Group.Seek] moves the group. A call that is repeated, as after the conflicts of a [Msg.Tx], counts as failing. A
// [Snooze] does not.
type BlockedKey struct {
	// Key is cut to 128 bytes.
	Key       string
	Partition int
	// Offset is that of the failing message, and Attempts counts its failed attempts.
	Offset   Offset
	Attempts int
	// Error is the first 256 bytes of the last error. A partition stores that for the 20 keys that have failed for longest,
	// so it can be empty until the next attempt.
	Error string
	// Since is the time of the first failure, by the consumer's clock.
	Since time.Time
}

// addBlockedKeys adds the blocked keys of a group, whose partitions are already added.
func (l *Lag) addBlockedKeys(ctx context.Context, t *store.Topic, state *store.State, progress *store.Progress) error {
	type failingKey struct {
		store.FailingKey
		partition int
	}
	var blocked []failingKey
	now := time.Now()
	for p, partition := range l.Partitions {
		for _, k := range progress.Cursor(p).FailingKeys() {
			if partition.Messages > 0 && state.Blocks(k, now) { // a full store cannot record that messages are trimmed
				blocked = append(blocked, failingKey{k, p})
			}
		}
	}
	slices.SortFunc(blocked, func(a, b failingKey) int { return a.Compare(b.FailingKey) })
	l.BlockedKeyCount = len(blocked)
	for _, k := range blocked[:min(len(blocked), store.DetailsMax)] {
		cur := progress.Cursor(k.partition)
		key, err := t.KeyOf(ctx, &state.History, cur, k.partition, k.Offset)
		if err != nil {
			return err
		}
		l.BlockedKeys = append(l.BlockedKeys, BlockedKey{
			Key: key, Partition: k.partition, Offset: Offset(k.Offset),
			Attempts: cur.Failures[k.Offset.String()], Error: cur.LastError(k.Offset), Since: k.Since,
		})
	}
	return nil
}

// Bury makes the unhandled message at an offset a dead letter, atomically with marking it as handled, so that the later
// messages of its key go on at once. The letter has the message's attempts, and an error that says "buried by an operator"
// and has the last one. The group may be running or stopped. It is a request.
//
// The running calls of the message's partition are interrupted, as by [Group.Seek]. The partition continues when they
// have returned, or after the stop time. Calls of other messages that fail then are repeated, and count no attempt. A call
// of the buried message can no longer commit a [Msg.Tx], but its other effects are not undone.
//
// It is not an error if the message already has a dead letter. Errors include [ErrNoMessage] and [ErrNoGroup]. On a
// full store or prefix, Bury uses a part of the reserve. Beyond that, and on a full etcd, the error is client.ErrNoSpace.
func (g Group[T]) Bury(ctx context.Context, offset Offset) error {
	return g.do("bury message "+offset.String()+" of ", func() error {
		t, err := g.topic.handle.Refresh(ctx)
		if err != nil {
			return err
		}
		return group.Bury(ctx, t, g.name, store.Offset(offset))
	})
}
