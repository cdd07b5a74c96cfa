package layout

import (
	"bytes"
	"strings"
)

// KV is a stored key, named without the prefix of its [RecipeFilter].
type KV struct {
	Key   string
	Value []byte
	Lease int64
}

// Codec is how a program stores its values.
type Codec[T any] interface {
	Encode(v T) ([]byte, error)
	Decode(b []byte) (T, error)
}

// RecipeFilter recognizes the recipes' keys under a prefix. It is not safe for concurrent use.
type RecipeFilter[T any] struct {
	// Prefix includes the client's namespace.
	Prefix string
	Codec  Codec[T]

	records map[string]bool // of the candidates, by key with the prefix
}

// Note remembers kv if it is a candidate's record. Call it for all keys of a read or a revision before Hides.
func (f *RecipeFilter[T]) Note(kv KV) {
	if kv.Lease == 0 || !IsCandidateRecord(f.Prefix, kv) {
		return
	}
	if f.records == nil {
		f.records = make(map[string]bool)
	}
	f.records[f.Prefix+kv.Key] = true
}

// Forget undoes Note for a key that was deleted.
func (f *RecipeFilter[T]) Forget(key string) {
	if len(f.records) > 0 {
		delete(f.records, f.Prefix+key)
	}
}

// Hides reports whether kv is a recipe's key. It may call the codec.
func (f *RecipeFilter[T]) Hides(kv KV) bool {
	if kv.Lease == 0 {
		return strings.HasSuffix(kv.Key, LimitSuffix) && limitValue.Match(kv.Value) && !f.mayWrite(kv.Value)
	}
	if parent, last := Split(f.Prefix + kv.Key); parent != "" && LeaseDigits(last) == ID(kv.Lease) {
		return f.isLock(kv.Value) || IsCandidateRecord(f.Prefix, kv) || f.records[CandidateRecordKey(f.Prefix, kv)]
	}
	for _, kind := range leasedSuffixes {
		if strings.HasSuffix(kv.Key, kind.suffix) {
			return kind.format.matches(kv.Value)
		}
	}
	if isUnhealthyKey(f.Prefix, kv.Key) {
		return unhealthyFormat.matches(kv.Value)
	}
	return isRequestKey(f.Prefix, kv.Key) && requestFormat.matches(kv.Value)
}

// MayHide reports whether Hides is true for kv, or would be with a candidate's record under the prefix.
func (f *RecipeFilter[T]) MayHide(kv KV) bool {
	record := CandidateRecordKey(f.Prefix, kv)
	return f.Hides(kv) || record != "" && strings.HasPrefix(record, f.Prefix)
}

// isLock reports whether the value of a key that is named after its lease is a lock's.
func (f *RecipeFilter[T]) isLock(value []byte) bool {
	if len(value) == 0 { // as in etcd
		return !f.mayWrite(value)
	}
	return isContenderValue(value) && (!f.mayWrite(value) || !f.writesLockFields())
}

// mayWrite reports whether the codec decodes value and encodes it as the same bytes. For a codec that cannot encode, decoding
// is enough.
func (f *RecipeFilter[T]) mayWrite(value []byte) bool {
	v, err := f.Codec.Decode(bytes.Clone(value))
	if err != nil {
		return false
	}
	again, err := f.Codec.Encode(v)
	return err != nil || bytes.Equal(again, value)
}

// writesLockFields reports whether the program's type has an owner and only a lock's fields, so that even its empty value
// resembles a lock's.
func (f *RecipeFilter[T]) writesLockFields() bool {
	v, err := f.Codec.Decode([]byte("{}"))
	if err != nil {
		return false
	}
	empty, err := f.Codec.Encode(v)
	return err == nil && contenderFormat.matches(empty)
}
