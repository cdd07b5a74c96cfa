package counter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
)

// Value is a shared value of type T. All Values with the same name, in any process, are the same value. It is safe for
// concurrent use.
type Value[T any] struct {
	client *client.Client
	name   string
	codec  client.Codec[T]
}

// Version is a value together with the revision at which it was set.
type Version[T any] struct {
	Value T
	// Revision is the revision of the last change. If there is no value, it and Value are zero.
	Revision client.Revision
}

// NewValue returns the named value without contacting the cluster. The default codec is JSON.
func NewValue[T any](c *client.Client, name string, codec ...client.Codec[T]) *Value[T] {
	v := &Value[T]{client: c, name: name, codec: client.JSON[T]()}
	if len(codec) > 0 {
		v.codec = codec[0]
	}
	return v
}

// Name returns the value's name, which is its key.
func (v *Value[T]) Name() string { return v.name }

// Get returns the value and the revision of its last change. It returns [client.ErrNotFound] if there is none, and a
// [*client.DecodeError] if it is not a T. It is a request.
func (v *Value[T]) Get(ctx context.Context) (T, client.Revision, error) {
	var zero T
	kv, err := v.client.GetOne(ctx, v.name)
	if err != nil {
		return zero, 0, fmt.Errorf("get value %q: %w", v.name, err)
	}
	got, err := v.decode(kv)
	return got.Value, got.Revision, err
}

// Set writes the value unconditionally, exactly once, and returns the revision. It returns [client.ErrUncertain] if ctx
// or the session ends before the outcome is known. It is a request.
func (v *Value[T]) Set(ctx context.Context, value T) (client.Revision, error) {
	return v.set(ctx, value, func(*client.Tx) error { return nil })
}

// TrySet writes the value if it was last changed at rev, and returns the new revision. Zero means that there must be no
// value. Otherwise it changes nothing and returns [client.ErrConflict]. Other errors are those of Set. It is a request.
func (v *Value[T]) TrySet(ctx context.Context, value T, rev client.Revision) (client.Revision, error) {
	first := true
	set, err := v.set(ctx, value, func(tx *client.Tx) error {
		tx.If(client.ModRevision(v.name).Equal(rev))
		if first {
			first = false
			return nil
		}
		kv, err := tx.Get(v.name)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		if kv.ModRevision != rev {
			return errUnchanged
		}
		return nil
	})
	if errors.Is(err, errUnchanged) {
		return 0, fmt.Errorf("set value %q: %w", v.name, client.ErrConflict)
	}
	return set, err
}

func (v *Value[T]) set(ctx context.Context, value T, check func(*client.Tx) error) (client.Revision, error) {
	if v.name == "" {
		return 0, ErrName
	}
	b, err := v.codec.Encode(value)
	if err != nil {
		return 0, fmt.Errorf("encode value %q: %w", v.name, err)
	}
	var out client.Revision
	err = once(ctx, v.client, func(tx *client.Tx) error {
		if err := check(tx); err != nil {
			return err
		}
		keep, create := client.OpPut(v.name, b, client.KeepLease()), client.OpPut(v.name, b)
		tx.Stage(client.OpTxn([]client.Compare{client.Exists(v.name)}, []client.Op{keep}, []client.Op{create}))
		tx.AfterCommit(func(rev client.Revision) { out = rev })
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("set value %q: %w", v.name, err)
	}
	return out, nil
}

// Watch yields the value, or its absence, now and after each change. A value that is not a T is yielded as a
// [*client.DecodeError], and does not end the loop. The loop ends with ctx's error or a permanent one. It is a wait.
func (v *Value[T]) Watch(ctx context.Context) iter.Seq2[Version[T], error] {
	return func(yield func(Version[T], error) bool) {
		for kv, err := range changes(ctx, v.client, v.name) {
			var got Version[T]
			if err == nil && kv.ModRevision > 0 {
				got, err = v.decode(kv)
			}
			if !yield(got, err) {
				return
			}
		}
	}
}

func (v *Value[T]) decode(kv client.KV) (Version[T], error) {
	value, err := v.codec.Decode(bytes.Clone(kv.Value)) // other watches share the event
	if err != nil {
		return Version[T]{Revision: kv.ModRevision}, &client.DecodeError{Key: v.name, Err: err}
	}
	return Version[T]{Value: value, Revision: kv.ModRevision}, nil
}
