package pubsub

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Offset is a message's position in its topic. Offsets increase, with gaps. Offsets of different topics in one cluster
// are comparable: the smaller Revision was committed first.
type Offset struct {
	// Revision is the store's revision at which the message was committed.
	Revision client.Revision
	// Index distinguishes the messages of one commit.
	Index uint64
}

// Compare is negative when o comes before p, zero when they are the same, and
// positive otherwise.
func (o Offset) Compare(p Offset) int { return store.Offset(o).Compare(store.Offset(p)) }

// String returns "<revision>.<index>", which [ParseOffset] reads.
func (o Offset) String() string { return store.Offset(o).String() }

// MarshalText encodes the offset as its String, for JSON.
func (o Offset) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText is the reverse of MarshalText.
func (o *Offset) UnmarshalText(text []byte) (err error) {
	*o, err = ParseOffset(string(text))
	return err
}

// ParseOffset reads "<revision>.<index>", or "<revision>" alone for the last offset
// that the revision can have.
func ParseOffset(text string) (Offset, error) {
	o, err := store.ParseOffset(text)
	return Offset(o), err
}

// Header holds a message's headers.
type Header map[string]string

// Msg is a received message. It belongs to the loop or handler that received it: changing it changes no other copy.
type Msg[T any] struct {
	Topic     string
	Partition int
	Offset    Offset
	// Key orders messages in a group: those of one key are handled one at a time.
	Key    string
	Header Header
	// Time is when the message was published, by the publisher's clock.
	Time  time.Time
	Value T
	// Attempt counts the deliveries to a group's handler, from 1. It is zero in other subscriptions.
	Attempt int
	// Crashes is the number of a group's consumers that died while they handled the message.
	Crashes int
	// LastError is the start of the error of the last failed attempt, if this consumer has made it.
	LastError string
	// Missed is the number of messages that DropOldest skipped before this one.
	Missed uint64
	// Gap reports that a subscription may have missed messages before this one, because they were trimmed or the cluster
	// was restored. Rebuild whatever depends on every message, such as a cache. The package comment has the exact rules,
	// under "Gaps". It is false in a group, whose losses are in [Lag], and in Retained.
	Gap bool

	uid    store.UID
	cursor committer
}

// UID returns a name that no other message has, in any topic or cluster. Use it as the idempotency key of effects outside
// [Msg.Tx]. Unlike the offset, it is the same after a redrive, and is not used again after a restore.
//
// It is empty in a dead letter that was stored without one.
func (m *Msg[T]) UID() string { return m.uid.String() }

// NewMsg returns a message for a unit test of a handler, which needs no server. Its
// Tx runs the function once on tx, usually a [client.NewMemoryTx], in which the test
// can put keys before the call and get them afterwards.
func NewMsg[T any](v T, tx *client.Tx) *Msg[T] {
	return &Msg[T]{Time: time.Now(), Value: v, Attempt: 1, uid: store.UIDOf(rand.Text()), cursor: testCursor{tx}}
}

// testCursor is the committer of NewMsg.
type testCursor struct{ tx *client.Tx }

func (c testCursor) Commit(_ context.Context, fn func(tx *client.Tx) error) error {
	return fn(cmp.Or(c.tx, client.NewMemoryTx()))
}

func (testCursor) Done() {}

// committer is a message's delivery in its group or durable subscription.
type committer interface {
	// Commit runs fn in a transaction that also makes the message handled.
	Commit(ctx context.Context, fn attempt.TxFunc) error
	// Done makes the message handled.
	Done()
}

// Tx runs fn in an optimistic transaction that also moves the group's or durable subscription's cursor past the
// message. Both commit or neither does, so the message's effects in the store, including publishing, happen exactly
// once. It is a request.
//
// fn runs again on a conflict, as in [client.Client.Update], and while the store is full. Once Tx has returned nil, the
// handler's result is ignored, and another Tx returns [ErrHandled]. A group runs the transactions of one partition in
// turn, so keep fn short; only ctx limits it. A timeout while Tx waits counts no attempt.
//
// If the store refuses the transaction, the message is delivered again, even if the error is ignored. In a group that
// is a failed attempt, except after conflicts or an outage. Conflicts and waits for space are logged, and appear in
// [Lag.Errors]. An error that fn has made itself is left to the handler, unless PublishTx or EnqueueTx has failed
// before it, for another reason than a duplicate.
//
// A failed guard of [client.Tx.Require] is left to the handler too, unless the transaction requires a lock, leadership
// or other hold that is lost: that is a refusal. After a refusal, a Tx whose fn does nothing skips the message. Require
// is checked before the transaction's reads. Pass a condition that depends on a read to [client.Tx.If] instead, so that
// an outdated read runs fn again.
//
// Errors include fn's error, [ErrLost] or [ErrTaken] if another consumer has the cursor, and [ErrNoCursor]. Nothing was
// committed unless the error is [client.ErrUncertain].
func (m *Msg[T]) Tx(ctx context.Context, fn func(tx *client.Tx) error) error {
	if m.cursor == nil {
		return ErrNoCursor
	}
	return m.cursor.Commit(ctx, fn)
}

// Done marks the message as handled. Call it before breaking out of a durable subscription; otherwise a message counts
// as handled when the loop asks for the next one. It does nothing after a Tx that was refused. If it is deferred
// directly, a panic skips it.
func (m *Msg[T]) Done() {
	if m.cursor != nil && !callback.DeferredInPanic() {
		m.cursor.Done()
	}
}

// msg decodes a message.
func (t *Topic[T]) msg(m *store.Message) (*Msg[T], error) { return decode(t.Name(), t.codec, m) }

func decode[T any](topic string, codec client.Codec[T], m *store.Message) (*Msg[T], error) {
	out := &Msg[T]{
		Topic: topic, Partition: m.Partition, Offset: Offset(m.Offset), Key: m.Key, Time: time.UnixMilli(m.Time),
		Header: maps.Clone(m.PublicHeader()), uid: m.UID,
	}
	err := m.Damaged
	if err == nil {
		out.Value, err = codec.Decode(bytes.Clone(m.Payload)) // a codec may keep or change its input
	}
	if err != nil {
		return out, &DecodeError{Topic: topic, Offset: out.Offset, Err: err}
	}
	return out, nil
}
