package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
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
func (o Offset) Compare(p Offset) int {
	return cmp.Or(cmp.Compare(o.Revision, p.Revision), cmp.Compare(o.Index, p.Index))
}

// String returns "<revision>.<index>", which [ParseOffset] reads.
func (o Offset) String() string { return fmt.Sprintf("%d.%d", o.Revision, o.Index) }

// MarshalText encodes the offset as its String, for JSON.
func (o Offset) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText is the reverse of MarshalText.
func (o *Offset) UnmarshalText(text []byte) (err error) {
	*o, err = ParseOffset(string(text))
	return err
}

// key returns a text that sorts as the offset does.
func (o Offset) key() string { return fmt.Sprintf("%016x-%012x", int64(o.Revision), o.Index) }

var errOffset = errors.New(`invalid offset; use "<revision>" or "<revision>.<index>"`)

// ParseOffset reads "<revision>.<index>", or "<revision>" alone for the last offset
// that the revision can have.
func ParseOffset(text string) (Offset, error) {
	rev, index, found := strings.Cut(text, ".")
	o := Offset{Index: math.MaxUint64}
	n, err := strconv.ParseInt(rev, 10, 64)
	if err == nil && found {
		o.Index, err = strconv.ParseUint(index, 10, 64)
	}
	if err != nil || n < 0 {
		return Offset{}, fmt.Errorf("%q: %w", text, errOffset)
	}
	o.Revision = client.Revision(n)
	return o, nil
}

// Header holds a message's headers.
type Header map[string]string

// Headers that the package uses itself. Programs neither see nor set them.
const (
	// headerGroup marks a redriven message, which is for that group only.
	headerGroup = "latchkey-group"
	// headerTimeout is the message's Timeout in milliseconds.
	headerTimeout = "latchkey-timeout"
)

// public returns h without the package's own headers.
func (h Header) public() Header {
	if h[headerGroup] == "" && h[headerTimeout] == "" {
		return h
	}
	h = maps.Clone(h)
	delete(h, headerGroup)
	delete(h, headerTimeout)
	if len(h) == 0 {
		return nil
	}
	return h
}

// Msg is a received message. Only the loop or handler that received it may use it.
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
	// Missed is the number of messages that DropOldest skipped before this one.
	Missed uint64

	cursor committer
}

// NewMsg returns a message for a unit test of a handler, which needs no server. Its
// Tx runs the function once on tx, usually a [client.NewMemoryTx], in which the test
// can put keys before the call and get them afterwards.
func NewMsg[T any](v T, tx *client.Tx) *Msg[T] {
	return &Msg[T]{Time: time.Now(), Value: v, Attempt: 1, cursor: testCursor{tx}}
}

// testCursor is the committer of NewMsg.
type testCursor struct{ tx *client.Tx }

func (c testCursor) commit(_ context.Context, _ Offset, fn func(tx *client.Tx) error) error {
	return fn(cmp.Or(c.tx, client.NewMemoryTx()))
}

func (testCursor) done(Offset) {}

// committer is the cursor that a message belongs to.
type committer interface {
	// commit runs fn in a transaction that also makes the message handled.
	commit(ctx context.Context, o Offset, fn func(tx *client.Tx) error) error
	// done makes the message handled.
	done(o Offset)
}

// Tx runs fn in an optimistic transaction that also moves the group's or durable subscription's cursor past the
// message. Both commit or neither does, so the message's effects in the store, including publishing, happen exactly
// once.
//
// fn runs again on a conflict, as in [client.Client.Update]. Once Tx has returned nil, the handler's result is ignored.
//
// Errors include fn's error, [ErrLost] or [ErrTaken] if another consumer has the cursor, and [ErrNoCursor]. Nothing was
// committed unless the error is [client.ErrUncertain].
func (m *Msg[T]) Tx(ctx context.Context, fn func(tx *client.Tx) error) error {
	if m.cursor == nil {
		return ErrNoCursor
	}
	return m.cursor.commit(ctx, m.Offset, fn)
}

// Done marks the message as handled. Call it before breaking out of a durable subscription; otherwise a message counts
// as handled when the loop asks for the next one.
func (m *Msg[T]) Done() {
	if m.cursor != nil {
		m.cursor.done(m.Offset)
	}
}

// message is a message with its value as bytes. It is immutable.
type message struct {
	partition int
	offset    Offset
	key       string
	header    Header
	time      int64 // milliseconds since 1970
	payload   []byte
	damaged   error // the record can not be read
}

// messageOverheadBytes is what a message costs in memory besides its texts.
const messageOverheadBytes = 160

func (m *message) bytes() int {
	n := messageOverheadBytes + len(m.key) + len(m.payload)
	for k, v := range m.header {
		n += len(k) + len(v) + 32
	}
	return n
}

// timeout returns the message's own Timeout, or else the one given.
func (m *message) timeout(otherwise time.Duration) time.Duration {
	if text := m.header[headerTimeout]; text != "" {
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil && ms > 0 {
			return time.Duration(ms) * time.Millisecond
		}
	}
	return otherwise
}

// msg makes a typed message.
func (t *Topic[T]) msg(m *message) (*Msg[T], error) {
	out := &Msg[T]{
		Topic: t.name, Partition: m.partition, Offset: m.offset, Key: m.key, Header: m.header.public(),
		Time: time.UnixMilli(m.time),
	}
	err := m.damaged
	if err == nil {
		out.Value, err = t.codec.Decode(m.payload)
	}
	if err != nil {
		return out, &DecodeError{Topic: t.name, Offset: m.offset, Err: err}
	}
	return out, nil
}
