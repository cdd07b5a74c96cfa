package client

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Compare is a transaction condition. Build one with the methods of [Field], or with [Exists] or [Missing].
type Compare struct {
	keys   keyRange
	target pb.Compare_CompareTarget
	result pb.Compare_CompareResult
	number int64
	value  []byte
	ns     *string // see In; nil for the namespace of the transaction
	hold   bool    // see AsHold
}

// In returns the condition on keys in the namespace of client, whichever namespace the transaction has. It is for the
// recipes only, and may change in any release.
//
// The recipes' guards are made with it.
func (c Compare) In(client *Client) Compare {
	c.ns = &client.ns
	return c
}

// AsHold marks the condition as proof of ownership. It is for the recipes only, and may change in any release.
//
// The guards of locks, leaderships, shares and barriers have the mark. If a handler passes such a condition to
// [Tx.Require] and it is false, the handler's message is delivered again even if it ignores the error: the work is
// still to be done, by the next holder.
func (c Compare) AsHold() Compare {
	c.hold = true
	return c
}

// Field is a field of a key, or of every key in a range, that a transaction can compare. For a range, the condition
// must hold for every key. For a missing key or an empty range, every comparison of the value is false, and the other
// fields are zero.
type Field[V any] struct {
	keys   keyRange
	target pb.Compare_CompareTarget
}

// ModRevision is the revision of a key's last change.
func ModRevision(key string, over ...RangeOption) Field[Revision] {
	return field[Revision](key, over, pb.Compare_MOD)
}

// CreateRevision is the revision at which a key was created.
func CreateRevision(key string, over ...RangeOption) Field[Revision] {
	return field[Revision](key, over, pb.Compare_CREATE)
}

// Version is the number of writes to a key since it was created.
func Version(key string, over ...RangeOption) Field[int64] {
	return field[int64](key, over, pb.Compare_VERSION)
}

// Lease is the lease that a key is attached to.
func Lease(key string, over ...RangeOption) Field[LeaseID] {
	return field[LeaseID](key, over, pb.Compare_LEASE)
}

// Value is a key's value, compared byte by byte.
func Value(key string, over ...RangeOption) Field[[]byte] {
	return field[[]byte](key, over, pb.Compare_VALUE)
}

// Exists holds when the key exists.
func Exists(key string) Compare { return CreateRevision(key).Greater(0) }

// Missing holds when the key, or every key of the range, does not exist.
func Missing(key string, over ...RangeOption) Compare { return CreateRevision(key, over...).Equal(0) }

// Equal holds when the field is v.
func (f Field[V]) Equal(v V) Compare { return f.compare(pb.Compare_EQUAL, v) }

// NotEqual holds when the field is not v.
func (f Field[V]) NotEqual(v V) Compare { return f.compare(pb.Compare_NOT_EQUAL, v) }

// Less holds when the field is less than v.
func (f Field[V]) Less(v V) Compare { return f.compare(pb.Compare_LESS, v) }

// Greater holds when the field is greater than v.
func (f Field[V]) Greater(v V) Compare { return f.compare(pb.Compare_GREATER, v) }

func field[V any](key string, over []RangeOption, target pb.Compare_CompareTarget) Field[V] {
	keys := keyRange{key: key}
	for _, o := range over {
		keys = o.rangeFrom(key)
	}
	return Field[V]{keys: keys, target: target}
}

func (f Field[V]) compare(result pb.Compare_CompareResult, v V) Compare {
	c := Compare{keys: f.keys, target: f.target, result: result}
	switch v := any(v).(type) {
	case Revision:
		c.number = int64(v)
	case LeaseID:
		c.number = int64(v)
	case int64:
		c.number = v
	case []byte:
		c.value = v
	}
	return c
}

// wire returns the condition as the server must see it for a client with namespace ns.
func (c Compare) wire(ns string) *pb.Compare {
	if c.ns != nil {
		ns = *c.ns
	}
	keys := c.keys.in(ns)
	out := &pb.Compare{Key: []byte(keys.key), RangeEnd: []byte(keys.end), Target: c.target, Result: c.result}
	switch c.target {
	case pb.Compare_MOD:
		out.TargetUnion = &pb.Compare_ModRevision{ModRevision: c.number}
	case pb.Compare_CREATE:
		out.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: c.number}
	case pb.Compare_VERSION:
		out.TargetUnion = &pb.Compare_Version{Version: c.number}
	case pb.Compare_LEASE:
		out.TargetUnion = &pb.Compare_Lease{Lease: c.number}
	default:
		out.TargetUnion = &pb.Compare_Value{Value: c.value}
	}
	return out
}

func wireCompares(compares []Compare, ns string) ([]*pb.Compare, error) {
	out := make([]*pb.Compare, len(compares))
	for i, c := range compares {
		if c.keys.single() && c.keys.key == "" {
			return nil, ErrEmptyKey
		}
		out[i] = c.wire(ns)
	}
	return out, nil
}
