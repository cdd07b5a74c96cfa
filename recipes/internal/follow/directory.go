package follow

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// Directory keeps the decoded records of a prefix, and turns its updates into deltas. A
// record is a key "<prefix><id>" whose id has no "/"; deeper keys belong to longer names.
// A Directory is not safe for concurrent use.
type Directory[T any] struct {
	prefix         string
	decode         func(id string, value []byte) (T, error)
	valid, invalid entries[T]
	revision       client.Revision
	read           bool // there has been a reset
}

// entry is one value of a key. It is never changed.
type entry[T any] struct {
	id     string
	raw    []byte
	err    *client.DecodeError // why raw is no record
	record *T                  // the last value that was one; nil if none was
}

// Delta is what one revision, or one read, has changed. All slices are sorted by id.
type Delta[T any] struct {
	Resynced bool     // changes were missed, and the prefix was read again
	IDs      []string // of all keys that have changed, whether they decode or not

	Added, Changed []T
	Removed        []T                   // with their last values that decoded
	Broken         []*client.DecodeError // new values that do not decode
}

// NewDirectory returns an empty directory.
func NewDirectory[T any](prefix string, decode func(id string, value []byte) (T, error)) *Directory[T] {
	return &Directory[T]{prefix: prefix, decode: decode}
}

// Apply applies an update as the caller iterates. It yields one delta for a reset, and
// otherwise one for each revision that changes something. During a yield, the directory is
// at that revision. Only a reset visits all records.
func (d *Directory[T]) Apply(u Update) iter.Seq[Delta[T]] {
	return func(yield func(Delta[T]) bool) {
		for u := range u.ByRevision() {
			if delta := d.apply(u); (u.Reset || len(delta.IDs) > 0) && !yield(delta) {
				return
			}
		}
	}
}

func (d *Directory[T]) apply(u Update) Delta[T] {
	next := make(map[string]*client.KV) // by id; nil for a deletion
	if u.Reset {
		for _, e := range slices.Concat(d.valid, d.invalid) {
			next[e.id] = nil
		}
	}
	for i, kv := range u.KVs {
		next[strings.TrimPrefix(kv.Key, d.prefix)] = &u.KVs[i]
	}
	for i, ev := range u.Events {
		id := strings.TrimPrefix(ev.KV.Key, d.prefix)
		next[id] = nil
		if ev.Type == client.EventPut {
			next[id] = &u.Events[i].KV
		}
	}
	delta := Delta[T]{Resynced: u.Reset && d.read}
	d.revision, d.read = u.Revision, d.read || u.Reset
	for _, id := range slices.Sorted(maps.Keys(next)) {
		was := d.valid.get(id)
		if was == nil {
			was = d.invalid.get(id)
		}
		if e := d.entryOf(id, next[id], was); e != was {
			d.store(id, e)
			delta.add(id, was, e)
		}
	}
	return delta
}

// entryOf returns the entry that follows was: was itself if the value is the same, and nil
// if the key is deleted or is not the directory's.
func (d *Directory[T]) entryOf(id string, kv *client.KV, was *entry[T]) *entry[T] {
	switch {
	case kv == nil || layout.RequireSegment(id) != "":
		return nil
	case was != nil && bytes.Equal(was.raw, kv.Value):
		return was
	}
	e := &entry[T]{id: id, raw: kv.Value}
	record, err := d.decode(id, kv.Value)
	switch {
	case err == nil:
		e.record = &record
		return e
	case was != nil:
		e.record = was.record
	case layout.IsHelperKey(id):
		return nil // belongs to a recipe named "<prefix><something>"
	}
	e.err = &client.DecodeError{Key: kv.Key, Err: err}
	return e
}

func (d *Directory[T]) store(id string, e *entry[T]) {
	valid, invalid := e, e
	if e != nil && e.err == nil {
		invalid = nil
	} else {
		valid = nil
	}
	d.valid.set(id, valid)
	d.invalid.set(id, invalid)
}

// add records that e has replaced was. One of them may be nil.
func (delta *Delta[T]) add(id string, was, e *entry[T]) {
	delta.IDs = append(delta.IDs, id)
	known := was != nil && was.record != nil
	switch {
	case e == nil && known:
		delta.Removed = append(delta.Removed, *was.record)
	case e == nil:
	case e.err != nil:
		delta.Broken = append(delta.Broken, e.err)
	case known:
		delta.Changed = append(delta.Changed, *e.record)
	default:
		delta.Added = append(delta.Added, *e.record)
	}
}

// Revision returns the revision that the directory shows.
func (d *Directory[T]) Revision() client.Revision { return d.revision }

// Len returns the number of records.
func (d *Directory[T]) Len() int { return len(d.valid) }

// Record returns the record with this id, or false if its key is missing or does not decode.
func (d *Directory[T]) Record(id string) (record T, ok bool) {
	if e := d.valid.get(id); e != nil {
		return *e.record, true
	}
	return record, false
}

// Records returns a copy of all records, sorted by id.
func (d *Directory[T]) Records() (records []T) {
	records = slices.Grow(records, len(d.valid))
	for _, e := range d.valid {
		records = append(records, *e.record)
	}
	return records
}

// InvalidKeys returns the keys whose values do not decode, sorted.
func (d *Directory[T]) InvalidKeys() (keys []string) {
	for _, e := range d.invalid {
		keys = append(keys, e.err.Key)
	}
	return keys
}

// Err returns the [*client.DecodeError] of the first invalid key, or nil.
func (d *Directory[T]) Err() error {
	if len(d.invalid) == 0 {
		return nil
	}
	return d.invalid[0].err
}

// entries are sorted by id.
type entries[T any] []*entry[T]

func (s entries[T]) search(id string) (int, bool) {
	return slices.BinarySearchFunc(s, id, func(e *entry[T], id string) int { return strings.Compare(e.id, id) })
}

func (s entries[T]) get(id string) *entry[T] {
	if i, found := s.search(id); found {
		return s[i]
	}
	return nil
}

// set stores e, or removes the id if e is nil.
func (s *entries[T]) set(id string, e *entry[T]) {
	switch i, found := s.search(id); {
	case found && e != nil:
		(*s)[i] = e
	case found:
		*s = slices.Delete(*s, i, i+1)
	case e != nil:
		*s = slices.Insert(*s, i, e)
	}
}
