package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Offset is a message's position: the revision of its commit, and its index there. It converts to pubsub.Offset.
type Offset struct {
	Revision client.Revision
	Index    uint64
}

// EndOf returns the last offset that a revision can have.
func EndOf(rev client.Revision) Offset { return Offset{Revision: rev, Index: math.MaxUint64} }

// Compare orders offsets like [cmp.Compare].
func (o Offset) Compare(p Offset) int {
	return cmp.Or(cmp.Compare(o.Revision, p.Revision), cmp.Compare(o.Index, p.Index))
}

func (o Offset) String() string { return fmt.Sprintf("%d.%d", o.Revision, o.Index) }

// MarshalText encodes the offset as its String. It avoids fmt, because a cursor may have thousands of offsets.
func (o Offset) MarshalText() ([]byte, error) {
	text := strconv.AppendInt(make([]byte, 0, 24), int64(o.Revision), 10)
	return strconv.AppendUint(append(text, '.'), o.Index, 10), nil
}

// UnmarshalText is the reverse of MarshalText.
func (o *Offset) UnmarshalText(text []byte) (err error) {
	*o, err = ParseOffset(string(text))
	return err
}

var errOffset = errors.New(`invalid offset; use "<revision>" or "<revision>.<index>"`)

// ParseOffset reads "<revision>.<index>", or "<revision>" for the end of that revision.
func ParseOffset(text string) (Offset, error) {
	rev, index, found := strings.Cut(text, ".")
	n, err := strconv.ParseInt(rev, 10, 64)
	o := EndOf(client.Revision(n))
	if err == nil && found {
		o.Index, err = strconv.ParseUint(index, 10, 64)
	}
	if err != nil || n < 0 {
		return Offset{}, fmt.Errorf("%q: %w", text, errOffset)
	}
	return o, nil
}

// Reserved headers, which programs neither see nor set.
const (
	// HeaderGroup marks a redriven message, which is for that group only.
	HeaderGroup = "latchkey-group"
	// HeaderOrigin is the offset at which a redriven message was first published.
	HeaderOrigin = "latchkey-origin"
	// HeaderPrevious is the offset of the last copy of a message that has failed again after a redrive.
	HeaderPrevious = "latchkey-previous"
	// HeaderBuried is the revision at which the dead letter of a redriven message was written.
	HeaderBuried = "latchkey-buried"
	// HeaderUID is the UID with which a redriven message was first published.
	HeaderUID = "latchkey-uid"
	// HeaderTimeout is the message's handler timeout in milliseconds.
	HeaderTimeout = "latchkey-timeout"
)

// Message is a message with its value as bytes. One that was read is shared and immutable. One that is being published
// needs only Key, Header and Payload.
type Message struct {
	Partition int
	Offset    Offset
	Record    sequence.ID
	UID       UID
	Key       string
	Header    map[string]string
	Time      int64 // Unix milliseconds, by the publisher's clock
	Payload   []byte
	Damaged   error // the record cannot be read; Payload is all of it
}

// StoredBytes returns an upper bound of the message's size in a record.
func (m *Message) StoredBytes() int { return m.size(30, 10) }

// MemoryBytes estimates the message's size in memory.
func (m *Message) MemoryBytes() int { return m.size(160, 32) }

func (m *Message) size(overhead, perHeader int) int {
	n := overhead + len(m.Key) + len(m.Payload)
	for name, value := range m.Header {
		n += perHeader + len(name) + len(value)
	}
	return n
}

// PublicHeader returns the headers without the reserved ones.
func (m *Message) PublicHeader() map[string]string {
	if m.Header[HeaderGroup] == "" && m.Header[HeaderTimeout] == "" {
		return m.Header
	}
	h := maps.Clone(m.Header)
	DeleteRedriveHeaders(h)
	delete(h, HeaderTimeout)
	if len(h) == 0 {
		return nil
	}
	return h
}

// DeleteRedriveHeaders deletes the reserved headers that only a redrive may set.
func DeleteRedriveHeaders(header map[string]string) {
	for _, name := range []string{HeaderGroup, HeaderOrigin, HeaderPrevious, HeaderBuried, HeaderUID} {
		delete(header, name)
	}
}

// For reports whether a group gets the message, or a subscription if group is empty.
func (m *Message) For(group string) bool {
	only, redriven := m.Header[HeaderGroup]
	return !redriven || only == group
}

// Timeout returns the message's own handler timeout, or else the one given.
func (m *Message) Timeout(otherwise time.Duration) time.Duration {
	if text := m.Header[HeaderTimeout]; text != "" {
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil && ms > 0 {
			return time.Duration(min(ms, forever.Duration.Milliseconds())) * time.Millisecond
		}
	}
	return otherwise
}

// Observed returns the message as hooks see it.
func (m *Message) Observed(attempt int) hooks.Message {
	return hooks.Message{ID: m.Offset.String(), Header: m.PublicHeader(), Sent: time.UnixMilli(m.Time), Attempt: attempt}
}
