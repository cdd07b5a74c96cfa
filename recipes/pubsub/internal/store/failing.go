package store

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// BlockedAfter is how long a key's current message may fail before the key is blocked.
	BlockedAfter = time.Minute
	// A failing key is blocked sooner if its message has used up 1/blockedShare of a limit of the retention.
	blockedShare = 4
	// DetailsMax limits Cursor.Details.
	DetailsMax = 20
	// keyBytesMax limits the key in a Detail.
	keyBytesMax = 128
)

// Detail describes a failing message to an operator.
type Detail struct {
	Key   string `json:"key"`             // see ShortKey
	Error string `json:"error,omitempty"` // the last one; see ShortError
	// Logged replaces Error in logs, which have neither payloads nor stacks. It is empty if the two are equal.
	Logged string `json:"logged,omitempty"`
}

// ShortKey returns the start of a message's key. It does not keep a long key in memory.
func ShortKey(key string) string {
	if len(key) <= keyBytesMax {
		return key
	}
	end := keyBytesMax
	for end > keyBytesMax-utf8.UTFMax && !utf8.RuneStart(key[end]) {
		end--
	}
	return strings.Clone(key[:end])
}

// FailingKey is an entry of Cursor.Since.
type FailingKey struct {
	Offset Offset
	Since  time.Time
}

// Compare puts the key that has failed for longer first.
func (k FailingKey) Compare(other FailingKey) int {
	return cmp.Or(k.Since.Compare(other.Since), k.Offset.Compare(other.Offset))
}

// FailingKeys returns the entries of Since, in the order of [FailingKey.Compare].
func (c Cursor) FailingKeys() (keys []FailingKey) {
	for text, since := range c.Since {
		if o, err := ParseOffset(text); err == nil {
			keys = append(keys, FailingKey{Offset: o, Since: time.UnixMilli(since)})
		}
	}
	slices.SortFunc(keys, FailingKey.Compare)
	return keys
}

// LimitDetails keeps the Details of only the DetailsMax keys that have failed for longest.
func (c Cursor) LimitDetails() {
	if len(c.Since) <= DetailsMax {
		return
	}
	for i, k := range c.FailingKeys() {
		if i >= DetailsMax {
			delete(c.Details, k.Offset.String())
		}
	}
}

// LastError returns the start of a failing message's last error, or "" if the cursor does not tell.
func (c Cursor) LastError(o Offset) string {
	offset := o.String()
	if text := c.Details[offset].Error; text != "" || c.Failures[offset] == 0 {
		return text
	}
	for text, count := range c.Errors {
		if int64(count) >= c.Failing() { // all have this error
			return text
		}
	}
	return ""
}

// Blocks reports whether a failing key is blocked: its message is retained, and has either failed for BlockedAfter or
// is near the end of its retention.
func (s *State) Blocks(k FailingKey, now time.Time) bool {
	if k.Offset.Revision <= s.History.Trimmed.Until {
		return false
	}
	return now.Sub(k.Since) >= BlockedAfter || s.nearLimit(k.Offset.Revision, now)
}

// nearLimit reports whether a retained commit has used up 1/blockedShare of a limit. It measures as a trimming pass does:
// the age of the commit's segment, and the size of the later ones.
func (s *State) nearLimit(commit client.Revision, now time.Time) bool {
	segments := s.History.Segments
	i := slices.IndexFunc(segments, func(seg Segment) bool { return seg.Until >= commit })
	if i < 0 {
		return false
	}
	var messages, bytes int64
	for _, later := range segments[i+1:] {
		messages += later.Messages
		bytes += later.Bytes
	}
	age := now.Sub(time.UnixMilli(segments[i].At))
	return usesShare(age, s.Retention.Age) || usesShare(messages, s.Retention.Messages) || usesShare(bytes, s.Retention.Bytes)
}

func usesShare[V ~int64](used, limit V) bool { return limit > 0 && used >= limit/blockedShare }

// KeyOf returns the ShortKey of a failing message in partition p. It reads the message only if the cursor has no Detail,
// as after the burial of those that had one.
func (t *Topic) KeyOf(ctx context.Context, h *History, cur *Cursor, p int, o Offset) (string, error) {
	if detail, ok := cur.Details[o.String()]; ok {
		return detail.Key, nil
	}
	found, err := t.Find(ctx, h, p, o)
	if len(found) == 0 {
		return "", err
	}
	return ShortKey(found[0].Key), nil
}
