package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/userjson"
)

// Codec turns values into bytes and back. It must be safe for concurrent use. Decode may keep or change its input.
type Codec[T any] interface {
	Encode(v T) ([]byte, error)
	Decode(b []byte) (T, error)
}

// JSON returns the codec of encoding/json: the default of typed values, queues and topics.
//
// It also reads JSON that begins with a byte order mark, in UTF-8 or UTF-16. It refuses what encoding/json would replace
// with U+FFFD: invalid UTF-8 in JSON or in a string to encode, and an escape of half a surrogate pair. Keep bytes that
// are not text in a []byte. If T is json.RawMessage, escapes stay as they are.
func JSON[T any]() Codec[T] { return jsonCodec[T]{} }

type jsonCodec[T any] struct{}

func (jsonCodec[T]) Encode(v T) ([]byte, error) { return userjson.Marshal(v) }

func (jsonCodec[T]) Decode(b []byte) (v T, err error) {
	err = userjson.Unmarshal(b, &v)
	return v, err
}

// Raw returns the codec of values that are bytes already.
func Raw() Codec[[]byte] { return rawCodec{} }

type rawCodec struct{}

func (rawCodec) Encode(v []byte) ([]byte, error) { return v, nil }

func (rawCodec) Decode(b []byte) ([]byte, error) { return b, nil }

// Typed is a set of keys under a prefix whose values are of type T. It is safe for concurrent use, immutable, and holds
// nothing open.
//
// Locks, semaphores, elections and barriers may have names under the prefix. Reads and watches skip their keys, and a write
// that would delete one or take it off its lease fails with [ErrInvalid]. So does a write whose key and value cannot be told from
// theirs: what a write has acknowledged, reads return. See [Recipes among typed values].
//
// [Recipes among typed values]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md#recipes-among-typed-values
type Typed[T any] struct {
	root   *Client // that of NewTyped
	client *Client // with the prefix as its namespace
	codec  Codec[T]
}

// Item is one typed value as it was at one revision.
type Item[T any] struct {
	Key   string // without the prefix
	Value T
	// Revision is the revision of the last change. Pass it to CompareAndSwap.
	Revision Revision
	// CreateRevision is the revision at which the key was created.
	CreateRevision Revision
	// Lease is the lease that the key is attached to, or zero.
	Lease LeaseID
}

// TypedEvent is one change of one typed value.
type TypedEvent[T any] struct {
	Type EventType
	// Item is the value after the change. Of a deleted key, only Key and Revision (of the deletion) are set.
	Item Item[T]
}

// NewTyped returns the typed values under the prefix, which by convention ends in "/". Without a codec they are JSON.
func NewTyped[T any](c *Client, prefix string, codec ...Codec[T]) *Typed[T] {
	t := &Typed[T]{root: c, client: c.Namespace(prefix), codec: JSON[T]()}
	if len(codec) > 0 {
		t.codec = codec[0]
	}
	return t
}

// Get reads one value. It returns [ErrNotFound] if the key is missing, and a [*DecodeError] if the value is not a T.
// It is a request.
func (t *Typed[T]) Get(ctx context.Context, key string, opts ...ReadOption) (Item[T], error) {
	kv, err := t.client.GetOne(ctx, key, opts...)
	if err != nil {
		return Item[T]{}, err
	}
	return t.found(kv, t.reader(ctx, opts...))
}

// List reads all values at one revision, sorted by key, and returns that revision. A watch from the next revision
// misses nothing. List returns a [*DecodeError] if a value is not a T. It is a request.
func (t *Typed[T]) List(ctx context.Context, opts ...ReadOption) ([]Item[T], Revision, error) {
	req := OpGet("", Prefix()).get
	for _, o := range opts {
		o.applyGet(req)
	}
	at := Revision(max(req.pb.Revision, 0))
	resp, err := t.client.get(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	res := getResult(resp, t.client.ns)
	items, err := t.items(t.data(res.KVs))
	return items, cmp.Or(at, res.Revision), err
}

// Put writes a value unconditionally and returns the revision. As with [Client.Put], the key loses its lease unless an
// option says otherwise. It is a request.
func (t *Typed[T]) Put(ctx context.Context, key string, v T, opts ...PutOption) (Revision, error) {
	op, err := t.putOp(key, v, opts)
	if err != nil {
		return 0, err
	}
	if _, needed := t.needsStored(key, &op.put.pb); needed {
		res, err := t.commit(ctx, key, op)
		if err != nil {
			return 0, err
		}
		return res.Revision, nil
	}
	res, err := t.client.put(ctx, op.put)
	if err != nil {
		return 0, err
	}
	return res.Revision, nil
}

// Create writes a value if the key does not exist, and otherwise returns [ErrExists]. It is a request.
func (t *Typed[T]) Create(ctx context.Context, key string, v T, opts ...PutOption) (Revision, error) {
	return t.swap(ctx, key, 0, v, opts, ErrExists)
}

// CompareAndSwap writes a value if the key was last changed at rev, and otherwise returns [ErrConflict]. Zero means
// that the key must not exist. Pass [KeepLease] to keep the key's lease. It is a request.
func (t *Typed[T]) CompareAndSwap(ctx context.Context, key string, rev Revision, v T, opts ...PutOption) (Revision, error) {
	return t.swap(ctx, key, rev, v, opts, ErrConflict)
}

func (t *Typed[T]) swap(ctx context.Context, key string, rev Revision, v T, opts []PutOption, failed error) (Revision, error) {
	op, err := t.putOp(key, v, opts)
	if err != nil {
		return 0, err
	}
	return t.commitIf(ctx, key, rev, op, failed)
}

// Update replaces a value with the result of f, and retries if another writer changes it first. If the key does not
// exist, old is the zero value and exists is false. An error from f is returned unchanged. The key keeps its lease. See
// [Client.Update] for limits and uncertain outcomes. It is a request.
//
// With the JSON codec, a number in an any that f leaves in its place keeps the digits that a float64 cannot hold. A stored
// field that T lacks is dropped, with a warning in the log.
func (t *Typed[T]) Update(ctx context.Context, key string, f func(old T, exists bool) (T, error), opts ...UpdateOption) (Item[T], error) {
	var item Item[T]
	// Not from the client with the prefix: a marker of ExactlyOnce must not stand among the values.
	err := t.root.Update(ctx, func(outer *Tx) error {
		tx := outer.In(t.client)
		kv, err := tx.Get(key)
		exists := err == nil
		if err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
		item = Item[T]{Key: key}
		if exists {
			if err := t.refusal(kv, nil, t.reader(tx.Context())); err != nil {
				return err
			}
			if item, err = t.item(kv); err != nil {
				return err
			}
		}
		if item.Value, err = f(item.Value, exists); err != nil {
			return err
		}
		b, err := t.encode(key, item.Value)
		if err != nil {
			return err
		}
		if t.usesJSON() {
			b = keepLongNumbers[T](kv.Value, b, longNumber)
		}
		if err := t.checkVisible(key, b, kv.Lease); err != nil {
			return err
		}
		t.warnOfLoss(tx, key, b)
		if exists {
			tx.Put(key, b, KeepLease())
		} else {
			tx.Put(key, b)
		}
		tx.AfterCommit(func(rev Revision) {
			item.Revision = rev
			if !exists {
				item.CreateRevision = rev
			}
		})
		return nil
	}, opts...)
	if err != nil {
		return Item[T]{}, err
	}
	return item, nil
}

// Delete deletes a value and reports whether it existed. It is a request.
func (t *Typed[T]) Delete(ctx context.Context, key string) (bool, error) {
	if _, needed := t.needsStored(key, nil); needed {
		res, err := t.commit(ctx, key, OpDelete(key))
		return err == nil && res.Results[0].Delete.Deleted > 0, err
	}
	res, err := t.client.Delete(ctx, key)
	return err == nil && res.Deleted > 0, err
}

// CompareAndDelete deletes a value if the key was last changed at rev, and otherwise returns [ErrConflict].
// It is a request.
func (t *Typed[T]) CompareAndDelete(ctx context.Context, key string, rev Revision) error {
	_, err := t.commitIf(ctx, key, rev, OpDelete(key), ErrConflict)
	return err
}

// commitIf executes op if the key's last change is that of rev, or returns failed.
func (t *Typed[T]) commitIf(ctx context.Context, key string, rev Revision, op Op, failed error) (Revision, error) {
	res, err := t.commit(ctx, key, op, ModRevision(key).Equal(rev))
	if err != nil {
		return 0, err
	}
	if !res.Succeeded {
		return 0, fmt.Errorf("key %q: %w", key, failed)
	}
	return res.Revision, nil
}

// Watch yields every change to one value, or to all values with an empty key and [Prefix]. It behaves like
// [Client.Watch], except that an undecodable value is yielded with a [*DecodeError] and does not end the watch.
// It is a wait.
func (t *Typed[T]) Watch(ctx context.Context, key string, opts ...WatchOption) iter.Seq2[TypedEvent[T], error] {
	req := newWatchRequest(key, opts)
	if _, possible := layout.MayBeRecipeKey(t.client.ns, key); !req.noDelete && (possible || !req.keys.single()) {
		req.prev = true // shows whose key was deleted
	}
	w := t.client.newWatcher(ctx, key, req)
	return func(yield func(TypedEvent[T], error) bool) {
		filter := eventFilter[T]{typed: t, keys: req.keys.in(t.client.ns)}
		data := func(events []Event) []Event { return filter.data(ctx, events) }
		err := w.events(ctx, data, func(ev Event) bool { return yield(t.event(ev)) })
		if err != nil {
			yield(TypedEvent[T]{}, err)
		}
	}
}

func (t *Typed[T]) event(ev Event) (TypedEvent[T], error) {
	if ev.Type == EventDelete {
		return TypedEvent[T]{Type: ev.Type, Item: bareItem[T](ev.KV)}, nil
	}
	ev.KV.Value = bytes.Clone(ev.KV.Value) // other watches share the event
	item, err := t.item(ev.KV)
	return TypedEvent[T]{Type: ev.Type, Item: item}, err
}

// GetTx is Get in a transaction.
func (t *Typed[T]) GetTx(tx *Tx, key string) (T, error) {
	var zero T
	kv, err := tx.In(t.client).Get(key)
	if err != nil {
		return zero, err
	}
	item, err := t.found(kv, func(key string) (*GetResult, error) { return tx.run.fetch(keyRange{key: key}, 0) })
	return item.Value, err
}

// ListTx is List in a transaction, with the limits of [Tx.List]. It accepts [Limit], which counts values only.
func (t *Typed[T]) ListTx(tx *Tx, opts ...ListOption) ([]Item[T], error) {
	kvs, err := tx.In(t.client).list("", append([]ListOption{Prefix()}, opts...), t.data)
	if err != nil {
		return nil, err
	}
	return t.items(kvs)
}

// PutTx is Put in a transaction. An error also fails the transaction. With the JSON codec it logs a warning if
// the transaction has read the key, and T lacks a stored field, or v has a stored integer in its place, but rounded.
func (t *Typed[T]) PutTx(tx *Tx, key string, v T, opts ...PutOption) error {
	b, err := t.encode(key, v)
	if err != nil {
		tx.run.fail(err)
		return err
	}
	if err := tx.run.open("PutTx", t.client.ns+key); err != nil {
		return err
	}
	t.warnOfLoss(tx, key, b)
	tx.In(t.client).Put(key, b, opts...)
	put := tx.run.written[t.client.ns+key] // with what it keeps of an earlier write
	if put == nil {
		return nil // Put has failed the transaction
	}
	if err := t.checkPut(key, put); err != nil {
		tx.run.fail(err)
		return err
	}
	t.protect(tx, key, put)
	return nil
}

// DeleteTx is Delete in a transaction.
func (t *Typed[T]) DeleteTx(tx *Tx, key string) {
	t.protect(tx, key, nil)
	tx.In(t.client).Delete(key)
}

// putOp returns the operation that writes v, if checkPut allows it.
func (t *Typed[T]) putOp(key string, v T, opts []PutOption) (Op, error) {
	b, err := t.encode(key, v)
	if err != nil {
		return Op{}, err
	}
	op := OpPut(key, b, opts...)
	return op, t.checkPut(key, &op.put.pb)
}

func (t *Typed[T]) encode(key string, v T) ([]byte, error) {
	b, err := t.codec.Encode(v)
	if err != nil {
		return nil, fmt.Errorf("encode value of key %q: %w", key, err)
	}
	return b, nil
}

// bareItem returns an item without its value.
func bareItem[T any](kv KV) Item[T] {
	return Item[T]{Key: kv.Key, Revision: kv.ModRevision, CreateRevision: kv.CreateRevision, Lease: kv.Lease}
}

func (t *Typed[T]) item(kv KV) (Item[T], error) {
	item := bareItem[T](kv)
	v, err := t.codec.Decode(kv.Value)
	if err != nil {
		return item, &DecodeError{Key: kv.Key, Err: err}
	}
	item.Value = v
	return item, nil
}

func (t *Typed[T]) items(kvs []KV) ([]Item[T], error) {
	out := make([]Item[T], 0, len(kvs))
	for _, kv := range kvs {
		item, err := t.item(kv)
		if err != nil {
			return nil, err
		}
		out = append(out, item)
	}
	return out, nil
}
