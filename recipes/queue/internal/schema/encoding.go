package schema

import (
	"encoding/binary"
	"errors"
)

// ErrDamaged means that a stored value cannot be decoded.
var ErrDamaged = errors.New("queue: stored value is corrupt")

// formatVersion is the first byte of items, journals and offers.
const formatVersion = 1

func appendNumber(b []byte, n int64) []byte { return binary.AppendUvarint(b, uint64(n)) }

func appendString(b []byte, s string) []byte { return append(appendNumber(b, int64(len(s))), s...) }

func appendBytes(b, value []byte) []byte { return append(appendNumber(b, int64(len(value))), value...) }

// withFlag combines a number and a flag for [reader.flagged].
func withFlag(n int, flag bool) int64 {
	if flag {
		return int64(n)<<1 | 1
	}
	return int64(n) << 1
}

// reader decodes a value. After an error, rest is empty and every method returns zero.
type reader struct {
	rest []byte
	err  error
}

// newReader checks the format version.
func newReader(value []byte) reader {
	if len(value) == 0 || value[0] != formatVersion {
		return reader{err: ErrDamaged}
	}
	return reader{rest: value[1:]}
}

func (r *reader) number() int64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		*r = reader{err: ErrDamaged}
		return 0
	}
	r.rest = r.rest[size:]
	return int64(n)
}

func (r *reader) flagged() (n int, flag bool) {
	both := r.number()
	return int(both >> 1), both&1 == 1
}

// bytes returns a part of the value, without copying it.
func (r *reader) bytes() (b []byte) {
	if n := r.number(); n < 0 || n > int64(len(r.rest)) {
		*r = reader{err: ErrDamaged}
	} else {
		b, r.rest = r.rest[:n], r.rest[n:]
	}
	return b
}

func (r *reader) string() string { return string(r.bytes()) }
