package group

import (
	"cmp"
	"encoding/json"
	"maps"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// deadErrorBytesMax limits what is kept of an error's text.
	deadErrorBytesMax = 4 << 10
	// deadTextBytesMax limits the key and headers that are stored as JSON text, which may take six times their size.
	deadTextBytesMax = 4 << 10
)

// Letter is a dead letter as it is stored.
type Letter struct {
	// Offset is where the message was first published, even if it was redriven since. Dead letters are listed in that
	// order, so redriving them in turn restores the order of their key.
	Offset    store.Offset      `json:"offset"`
	Partition int               `json:"partition,omitempty"`
	Key       string            `json:"key,omitempty"`
	Header    map[string]string `json:"header,omitempty"`
	Payload   []byte            `json:"payload"`
	Time      int64             `json:"time"`
	Attempts  int               `json:"attempts"`
	Error     string            `json:"error"`
	At        int64             `json:"at"`
	// UID may be missing in a stored letter.
	UID string `json:"uid,omitempty"`
	// Raw is a record with the exact key and headers, if JSON text cannot hold them.
	Raw []byte `json:"raw,omitempty"`
}

func newLetter(m *store.Message, attempts int, cause error) Letter {
	l := Letter{
		Offset: m.Offset, Partition: m.Partition, Key: m.Key, Header: m.Header, Payload: m.Payload, Time: m.Time,
		Attempts: attempts, Error: traceback.Cut(cause.Error(), deadErrorBytesMax), At: time.Now().UnixMilli(), UID: m.UID.String(),
	}
	if origin, err := store.ParseOffset(m.Header[store.HeaderOrigin]); err == nil && m.Header[store.HeaderGroup] != "" {
		l.Offset = origin
		l.Header = maps.Clone(m.Header)
		l.Header[store.HeaderPrevious] = m.Offset.String()
	}
	texts := &store.Message{Key: m.Key, Header: l.Header}
	exact := utf8.ValidString(m.Key)
	for name, value := range m.Header {
		exact = exact && utf8.ValidString(name) && utf8.ValidString(value)
	}
	if texts.StoredBytes() > deadTextBytesMax {
		l.Key, l.Header, exact = "", nil, false
	}
	if !exact {
		l.Raw = store.EncodeRecord([]*store.Message{texts}, 0)
	}
	return l
}

// ParseLetter reads a dead letter and returns it with its message, which is Damaged if the letter cannot be read.
func ParseLetter(value []byte) (l Letter, _ *store.Message) {
	err := json.Unmarshal(value, &l)
	if err == nil && l.Raw != nil {
		var exact []*store.Message
		if exact, err = store.ParseRecord(sequence.Entry{Value: l.Raw}); err == nil {
			l.Key, l.Header = exact[0].Key, exact[0].Header
		}
	}
	return l, &store.Message{
		Offset: l.Offset, Partition: l.Partition, Key: l.Key, Header: l.Header, Time: l.Time, Payload: l.Payload, Damaged: err,
		UID: cmp.Or(store.UIDOf(l.UID), store.RedrivenUID(l.Header)),
	}
}

// buriedAt returns when a dead letter was written, or the zero time if it cannot be read.
func buriedAt(kv client.KV) time.Time {
	if l, m := ParseLetter(kv.Value); m.Damaged == nil {
		return time.UnixMilli(l.At)
	}
	return time.Time{}
}
