package follow

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
)

// Directory turns the updates of a prefix into listings of decoded records. A record
// is a key "<prefix><id>" whose id has no "/"; deeper keys belong to longer names.
type Directory[T any] struct {
	prefix  string
	decode  func(id string, value []byte) (T, error)
	entries map[string]entry[T] // by id; nil before the first update
}

type entry[T any] struct {
	raw    []byte
	err    *client.DecodeError // why raw is no record
	record *T                  // the last value that was one; nil if none was
}

// Listing is a directory at one revision, and what has changed since the previous
// listing. All slices are in the order of the ids.
type Listing[T any] struct {
	Revision client.Revision
	Resynced bool // changes were missed, and the prefix was read again
	Records  []T

	Added, Changed []T
	Removed        []T // with their last values, even if no listing showed those

	Invalid []*client.DecodeError // all keys that are not in Records because they do not decode
	Broken  []*client.DecodeError // those of Invalid whose values are new
}

// NewDirectory returns an empty directory.
func NewDirectory[T any](prefix string, decode func(id string, value []byte) (T, error)) *Directory[T] {
	return &Directory[T]{prefix: prefix, decode: decode}
}

// Apply returns the listing after an update. changed is false if it tells nothing new.
func (d *Directory[T]) Apply(u Update) (l Listing[T], changed bool) {
	before, deleted := d.entries, make(map[string]entry[T])
	d.entries = make(map[string]entry[T], len(before))
	if !u.Reset {
		maps.Copy(d.entries, before)
	}
	for _, kv := range u.KVs {
		d.put(kv, before)
	}
	for _, ev := range u.Events {
		id := strings.TrimPrefix(ev.KV.Key, d.prefix)
		if ev.Type == client.EventPut {
			d.put(ev.KV, d.entries)
		} else if e, ok := d.entries[id]; ok {
			deleted[id] = e
			delete(d.entries, id)
		}
	}
	l = Listing[T]{Revision: u.Revision, Resynced: u.Reset && before != nil}
	changed = u.Reset
	for _, id := range slices.Sorted(maps.Keys(d.entries)) {
		changed = l.add(before[id], d.entries[id]) || changed
	}
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if _, ok := d.entries[id]; ok {
			continue
		}
		changed = true
		if was, last := before[id].record, deleted[id].record; was != nil && last != nil {
			l.Removed = append(l.Removed, *last)
		} else if was != nil {
			l.Removed = append(l.Removed, *was)
		}
	}
	return l, changed
}

// put stores a key, and decodes it unless known has the same value.
func (d *Directory[T]) put(kv client.KV, known map[string]entry[T]) {
	id := strings.TrimPrefix(kv.Key, d.prefix)
	if naming.Segment(id) != "" {
		return
	}
	e, ok := known[id]
	if !ok || !bytes.Equal(e.raw, kv.Value) {
		record, err := d.decode(id, kv.Value)
		switch {
		case err == nil:
			e = entry[T]{raw: kv.Value, record: &record}
		case e.record == nil && naming.IsHelperKey(id):
			return // belongs to a recipe named "<prefix><something>"
		default:
			e.raw, e.err = kv.Value, &client.DecodeError{Key: kv.Key, Err: err}
		}
	}
	d.entries[id] = e
}

// add lists an entry, and reports whether it differs from what it was.
func (l *Listing[T]) add(was, e entry[T]) (changed bool) {
	changed = was.record == nil && was.err == nil || !bytes.Equal(was.raw, e.raw)
	if e.err != nil {
		l.Invalid = append(l.Invalid, e.err)
		if changed {
			l.Broken = append(l.Broken, e.err)
		}
		return changed
	}
	l.Records = append(l.Records, *e.record)
	if was.record == nil {
		l.Added = append(l.Added, *e.record)
	} else if changed {
		l.Changed = append(l.Changed, *e.record)
	}
	return changed
}

// InvalidKeys returns the keys of Invalid.
func (l *Listing[T]) InvalidKeys() (keys []string) {
	for _, err := range l.Invalid {
		keys = append(keys, err.Key)
	}
	return keys
}
