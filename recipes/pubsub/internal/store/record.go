package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// A record is the value of one key of the log: messages that one publisher has put
// into one partition in one commit.
//
//	byte 1, uvarint time in ms, uvarint messages, then for each message:
//	uvarint index: the Index of its offset, less the count of the key's id
//	text key, uvarint headers, text name and text value of each, text payload
//
// where a text is a uvarint length and as many bytes.
const recordVersion = 1

const (
	// recordKeyBytes is the usual length of the partition, id and note in a record's key.
	recordKeyBytes = 48
	// quotaKeyBytes is what Latchkey's quota charges for a key, beyond its name and value. etcd needs less.
	quotaKeyBytes = 256
)

var errRecord = errors.New("record is corrupt")

// EncodeRecord makes a record of messages. Their Offset.Index is their index in the commit.
func EncodeRecord(messages []*Message, ms int64) []byte {
	size := 20
	for _, m := range messages {
		size += m.StoredBytes()
	}
	b := append(make([]byte, 0, size), recordVersion)
	b = binary.AppendUvarint(b, uint64(ms))
	b = binary.AppendUvarint(b, uint64(len(messages)))
	for _, m := range messages {
		b = binary.AppendUvarint(b, m.Offset.Index)
		b = appendText(b, m.Key)
		b = binary.AppendUvarint(b, uint64(len(m.Header)))
		for _, name := range slices.Sorted(maps.Keys(m.Header)) {
			b = appendText(appendText(b, name), m.Header[name])
		}
		b = appendText(b, string(m.Payload))
	}
	return b
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// DecodeRecord reads the messages of an entry, in the order of their offsets. A
// record that cannot be read is one message that says so: it must not stop a
// reader forever, nor go unnoticed.
func DecodeRecord(e sequence.Entry) []*Message {
	out, err := ParseRecord(e)
	if err != nil {
		at := Offset{Revision: e.Revision, Index: e.ID.Count}
		return []*Message{{Partition: e.Lane, Offset: at, Record: e.ID, Payload: e.Value, Damaged: err}}
	}
	return out
}

// ParseRecord is DecodeRecord with an error for a corrupt record.
func ParseRecord(e sequence.Entry) ([]*Message, error) {
	if len(e.Value) == 0 || e.Value[0] != recordVersion {
		return nil, fmt.Errorf("%w: unknown version", errRecord)
	}
	r := recordReader{rest: e.Value[1:]}
	ms, n := int64(r.uint()), r.uint()
	if n == 0 || n > uint64(len(r.rest)) {
		return nil, errRecord
	}
	block := make([]Message, n)
	out := make([]*Message, n)
	for i := range block {
		m := &block[i]
		m.Partition, m.Record, m.Time = e.Lane, e.ID, ms
		m.Offset = Offset{Revision: e.Revision, Index: e.ID.Count + r.uint()}
		m.Key = string(r.text())
		headers := r.uint()
		if headers > uint64(len(r.rest)) {
			return nil, errRecord
		}
		if headers > 0 {
			m.Header = make(map[string]string, headers)
		}
		for range headers {
			name := string(r.text())
			m.Header[name] = string(r.text())
		}
		m.Payload = r.text()
		m.UID = cmp.Or(RedrivenUID(m.Header), UID{revision: e.Revision, index: m.Offset.Index, tag: e.ID.Tag, time: ms})
		out[i] = m
	}
	if r.failed || len(r.rest) > 0 {
		return nil, errRecord
	}
	return out, nil
}

// recordTime returns when a record was published, or zero if it cannot be read.
func recordTime(value []byte) int64 {
	if len(value) == 0 || value[0] != recordVersion {
		return 0
	}
	r := recordReader{rest: value[1:]}
	return int64(r.uint())
}

// recordReader reads the parts of a record.
type recordReader struct {
	rest   []byte
	failed bool
}

func (r *recordReader) uint() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.failed, r.rest = true, nil
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *recordReader) text() []byte {
	n := r.uint()
	if n > uint64(len(r.rest)) {
		r.failed, r.rest = true, nil
		return nil
	}
	text := r.rest[:n:n]
	r.rest = r.rest[n:]
	return text
}

// DecodeBatch reads the messages of entries of whole commits, in the order of
// their offsets. The entries must be of one topic, and in a reader's order.
//
// Two stored records of one transaction may have the same offset. The later one
// then gets the next index, and those behind it move on as far as necessary. Such
// a record has one message.
func DecodeBatch(entries []sequence.Entry) []*Message {
	var out []*Message
	for _, e := range entries {
		out = append(out, DecodeRecord(e)...)
	}
	slices.SortStableFunc(out, func(a, b *Message) int { return a.Offset.Compare(b.Offset) })
	for i := 1; i < len(out); i++ {
		if before := out[i-1].Offset; out[i].Offset.Compare(before) <= 0 {
			out[i].Offset.Index = before.Index + 1
		}
	}
	return out
}

// Note is the summary of a record in its key, for readers of keys alone.
type Note struct {
	Messages, Bytes int64
	Last            uint64 // index of the last message in its commit
	// Only is the hash of the group whose redriven copy the record is. It is empty otherwise, and a stored copy may lack it.
	Only string
}

// NewNote returns the note of a record that has some messages and is so many bytes long.
func NewNote(messages []*Message, bytes int) Note {
	last := messages[len(messages)-1]
	n := Note{Messages: int64(len(messages)), Bytes: int64(bytes), Last: last.Offset.Index}
	if group, redriven := last.Header[HeaderGroup]; redriven && len(messages) == 1 {
		n.Only = groupHash(group)
	}
	return n
}

// groupHash returns Note.Only for a group. A collision only makes a group seem to get another's copies.
func groupHash(name string) string {
	h := fnv.New32a()
	h.Write([]byte(name))
	return strconv.FormatUint(uint64(h.Sum32()), 16)
}

func (n Note) String() string {
	text := fmt.Sprintf("%x-%x-%x", n.Messages, n.Bytes, n.Last)
	if n.Only != "" {
		text += "-" + n.Only
	}
	return text
}

// NoteOf returns the note of a record. A record without one counts as one message.
func NoteOf(e sequence.Entry) (n Note) {
	parts := append(strings.Split(e.Note, "-"), "", "", "")
	n.Messages, _ = strconv.ParseInt(parts[0], 16, 64)
	n.Bytes, _ = strconv.ParseInt(parts[1], 16, 64)
	n.Last, _ = strconv.ParseUint(parts[2], 16, 64)
	n.Only = parts[3]
	n.Messages = max(n.Messages, 1)
	return n
}
