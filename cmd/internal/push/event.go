package push

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// headerPrefix keeps an event's own headers apart from those of the request.
const headerPrefix = "Latchkey-Header-"

// traceHeaders are W3C's, and keep their names.
var traceHeaders = []string{"traceparent", "tracestate", "baggage"}

// Event is a job or a message.
type Event struct {
	Type    string
	Source  string // a path, not escaped
	ID      string // the same in each attempt, and in no other event
	Offset  string // of a message
	Time    time.Time
	Attempt int
	Key     string // events with the same key are handled in order; may be empty
	Tenant  string // of a job; may be empty
	Header  map[string]string
	Data    []byte
}

// header returns the headers of the binary content mode of CloudEvents' HTTP binding.
func (e Event) header() http.Header {
	h := http.Header{"Content-Type": {contentType(e.Data)}, "User-Agent": {"latchkey"}}
	attributes := map[string]string{
		"specversion": "1.0", "type": e.Type, "source": (&url.URL{Path: e.Source}).EscapedPath(), "id": e.ID,
		"time": e.Time.UTC().Format(time.RFC3339Nano), "attempt": strconv.Itoa(e.Attempt), "partitionkey": e.Key, "offset": e.Offset,
		"tenant": e.Tenant,
	}
	for _, name := range slices.Sorted(maps.Keys(e.Header)) {
		value, lower := e.Header[name], strings.ToLower(name)
		if slices.Contains(traceHeaders, lower) && !strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }) {
			h.Set(name, value) // where tracing libraries look for it
			attributes[lower] = value
		} else {
			h.Add(headerPrefix+percentEncode(name, `"(),/:;<=>?@[\]{}`), percentEncode(value, `"`))
		}
	}
	for name, value := range attributes {
		if value != "" { // a receiver must reject an attribute that is not UTF-8
			h.Set("Ce-"+name, percentEncode(strings.ToValidUTF8(value, "\uFFFD"), `"`))
		}
	}
	return h
}

// percentEncode encodes spaces, percent signs, the characters of also, and all that is not printable ASCII.
func percentEncode(s, also string) string {
	var out strings.Builder
	for _, b := range []byte(s) {
		if b <= ' ' || b > '~' || b == '%' || strings.IndexByte(also, b) >= 0 {
			fmt.Fprintf(&out, "%%%02X", b)
		} else {
			out.WriteByte(b)
		}
	}
	return out.String()
}

// contentType judges by the data, because queues and topics do not store a type.
func contentType(data []byte) string {
	switch {
	case !utf8.Valid(data):
		return "application/octet-stream"
	case json.Valid(bytes.TrimPrefix(data, []byte(charset.Mark))):
		return "application/json"
	}
	return "text/plain; charset=utf-8"
}
