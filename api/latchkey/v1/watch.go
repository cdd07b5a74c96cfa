package latchkeyv1

import "google.golang.org/protobuf/encoding/protowire"

// A stream of watches that was opened with the metadata SharedEvents and the value "true" gets events that several of its
// watches want once, in a WatchResponse that names the first of them as usual, and the others in a field of ours. etcd
// ignores the metadata, and answers each watch by itself.
const SharedEvents = "latchkey-shared-events"

// The fields that a WatchResponse may have on such a stream: see docs/internals/pipe.md. etcd's own numbers are far below.
const (
	fieldOtherWatches protowire.Number = 1001 // packed varints
	fieldSuccessor    protowire.Number = 1002 // a varint
)

// AppendSuccessor adds to an encoded WatchResponse the create revision of who is first in the line that its key has left.
func AppendSuccessor(b []byte, revision int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, fieldSuccessor, protowire.VarintType), uint64(revision))
}

// Successor returns that revision from the unknown fields of a decoded WatchResponse, or 0.
func Successor(unknown []byte) (revision int64) {
	_ = Fields(unknown, func(number protowire.Number, v uint64, _ []byte) error { // OtherWatches tells of damage
		if number == fieldSuccessor {
			revision = int64(v)
		}
		return nil
	})
	return revision
}

// AppendOtherWatches adds the field with the ids to an encoded WatchResponse.
func AppendOtherWatches(b []byte, ids []int64) []byte {
	size := 0
	for _, id := range ids {
		size += protowire.SizeVarint(uint64(id))
	}
	b = protowire.AppendTag(b, fieldOtherWatches, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	for _, id := range ids {
		b = protowire.AppendVarint(b, uint64(id))
	}
	return b
}

// OtherWatches adds the ids to list that are in the unknown fields of a decoded WatchResponse.
func OtherWatches(list []int64, unknown []byte) ([]int64, error) {
	err := Fields(unknown, func(number protowire.Number, _ uint64, b []byte) error {
		if number != fieldOtherWatches {
			return nil
		}
		for len(b) > 0 {
			id, n := protowire.ConsumeVarint(b)
			if n < 0 {
				return protowire.ParseError(n)
			}
			list, b = append(list, int64(id)), b[n:]
		}
		return nil
	})
	return list, err
}
