package cache

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"log/slog"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// Option is an option of New.
type Option[T any] interface{ applyCache(*schema[T]) }

// PersistentOption is an option of NewPersistent.
type PersistentOption[T any] interface{ applyPersistent(*Persistent[T]) }

// schema is what a cache was told about its items. It is immutable after New.
type schema[T any] struct {
	codec   client.Codec[T]
	filters []func(client.Item[T]) bool
	indexes []index[T]
	log     *slog.Logger
}

type index[T any] struct {
	name  string
	terms func(T) []string
}

type option[T any] func(*schema[T])

func (o option[T]) applyCache(s *schema[T]) { o(s) }

// WithIndex adds an index for [Cache.ByIndex]. terms returns the strings under which a value is indexed; duplicates
// count once. It is called once for each new value, and must not modify it.
func WithIndex[T any](name string, terms func(T) []string) Option[T] {
	return option[T](func(s *schema[T]) { s.indexes = append(s.indexes, index[T]{name, terms}) })
}

// WithFilter caches only the items for which keep returns true. An item that starts or stops matching produces an Added
// or Deleted event. With several filters, an item must match all.
func WithFilter[T any](keep func(client.Item[T]) bool) Option[T] {
	return option[T](func(s *schema[T]) { s.filters = append(s.filters, keep) })
}

// WithLogger sets the logger for failures and rejected values. Default: the client's logger.
func WithLogger[T any](log *slog.Logger) Option[T] {
	return option[T](func(s *schema[T]) { s.log = log })
}

// WithCodec sets how values are encoded. Default: JSON.
func WithCodec[T any](c client.Codec[T]) interface {
	Option[T]
	PersistentOption[T]
} {
	return codecOption[T]{c}
}

type codecOption[T any] struct{ codec client.Codec[T] }

func (o codecOption[T]) applyCache(s *schema[T])          { s.codec = o.codec }
func (o codecOption[T]) applyPersistent(p *Persistent[T]) { p.codec = o.codec }

func newSchema[T any](opts []Option[T]) (*schema[T], error) {
	s := &schema[T]{codec: client.JSON[T](), log: slog.New(slog.DiscardHandler)}
	for _, o := range opts {
		o.applyCache(s)
	}
	if s.codec == nil || s.log == nil {
		return nil, fmt.Errorf("cache: the codec or the logger is nil")
	}
	for i, x := range s.indexes {
		if x.terms == nil || slices.ContainsFunc(s.indexes[:i], func(y index[T]) bool { return x.name == y.name }) {
			return nil, fmt.Errorf("cache: index %q has a nil function or is defined twice", x.name)
		}
	}
	if slices.ContainsFunc(s.filters, func(f func(client.Item[T]) bool) bool { return f == nil }) {
		return nil, fmt.Errorf("cache: a filter is nil")
	}
	return s, nil
}

// seed is that of the entries' hashes.
var seed = maphash.MakeSeed()

func newEntry[T any](kv client.KV) *entry[T] {
	return &entry[T]{sum: maphash.Bytes(seed, kv.Value), item: client.Item[T]{
		Key: kv.Key, Revision: kv.ModRevision, CreateRevision: kv.CreateRevision, Lease: kv.Lease,
	}}
}

// matches reports whether the entry was made from the same state of the key.
func (e *entry[T]) matches(kv client.KV) bool {
	return e.item.Revision == kv.ModRevision && e.item.CreateRevision == kv.CreateRevision && e.item.Lease == kv.Lease &&
		e.sum == maphash.Bytes(seed, kv.Value)
}

// rejected makes the entry of a key whose value cannot be used.
func (s *schema[T]) rejected(kv client.KV, err error) *entry[T] {
	s.log.Warn("invalid value; omitting its key from the cache", "key", kv.Key, "revision", kv.ModRevision, "error", report.Text(report.Undecodable(err)))
	e := newEntry[T](kv)
	e.err = &client.DecodeError{Key: kv.Key, Err: err}
	return e
}

// entry makes what the cache keeps of a key, or nil when a filter leaves it out. It
// calls the user's functions.
func (s *schema[T]) entry(kv client.KV) *entry[T] {
	v, err := s.codec.Decode(bytes.Clone(kv.Value)) // other watches share the event
	if err != nil {
		return s.rejected(kv, err)
	}
	e := newEntry[T](kv)
	e.item.Value = v
	for _, keep := range s.filters {
		if !keep(e.item) {
			return nil
		}
	}
	if len(s.indexes) > 0 {
		e.terms = make([][]string, len(s.indexes))
	}
	for i, x := range s.indexes {
		terms := slices.Clone(x.terms(v))
		slices.Sort(terms)
		e.terms[i] = slices.Compact(terms)
	}
	return e
}
