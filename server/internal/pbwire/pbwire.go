// Package pbwire reads and writes the fields of protobuf messages that have no generated type here, or that are too
// many to allocate one for each.
package pbwire

import "google.golang.org/protobuf/encoding/protowire"

// Varint appends a varint field, even if it is zero.
func Varint(b []byte, field protowire.Number, n uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), n)
}

// Int appends a varint field unless it is zero, as proto3 does.
func Int[T int64 | uint64](b []byte, field protowire.Number, n T) []byte {
	if n == 0 {
		return b
	}
	return Varint(b, field, uint64(n))
}

// Length appends the start of a length-delimited field. The caller appends its n bytes.
func Length(b []byte, field protowire.Number, n int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(n))
}

// Bytes appends a length-delimited field for each value.
func Bytes[T string | []byte](b []byte, field protowire.Number, values ...T) []byte {
	for _, v := range values {
		b = append(Length(b, field, len(v)), v...)
	}
	return b
}

// Fields calls fn for each field of a message: n holds a varint field, bytes a length-delimited one. Fields of other
// types are skipped, as a later version may write them.
func Fields(b []byte, fn func(field protowire.Number, n uint64, bytes []byte)) error {
	for len(b) > 0 {
		field, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		_, _, tag := protowire.ConsumeTag(b)
		switch kind {
		case protowire.VarintType:
			n, _ := protowire.ConsumeVarint(b[tag:])
			fn(field, n, nil)
		case protowire.BytesType:
			bytes, _ := protowire.ConsumeBytes(b[tag:])
			fn(field, 0, bytes)
		}
		b = b[size:]
	}
	return nil
}
