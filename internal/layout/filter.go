package layout

import (
	"bytes"
	"strings"
)

// KV is a stored key with its value and lease. Key does not include the Prefix of the [RecipeFilter].
type KV struct {
	Key   string
	Value []byte
	Lease int64
}

// Codec encodes and decodes the values of the program that uses a [RecipeFilter].
type Codec[T any] interface {
	Encode(v T) ([]byte, error)
	Decode(b []byte) (T, error)
}

// RecipeFilter separates the keys of locks, semaphores, elections, barriers, gates and latches from a program's own data under
// one prefix, so that typed reads and caches can skip the recipes' keys. It is not safe for concurrent use.
//
// A key is a recipe's only if both its name and its value have the recipe's format, because programs also name their own
// keys after a lease. For example, "jobs/<lease>" is a lock if its value is {"owner":"a"}, but data if its value is
// {"port":80}. Four cases need more evidence:
//
//  1. A candidate in an election has a value that the program chose. The filter recognizes the candidate by its record,
//     the key "<name>.prio/<lease>", which is created and deleted together with the candidate's key.
//  2. Two values are ambiguous: the empty value, which etcd's locks have, and a semaphore's limit, whose key has no lease.
//     Either is data if decoding and encoding the value gives the same bytes.
//  3. The type T may look like a lock's value: T has the field "owner", and a lock has all of T's other fields too. A value
//     in a lock's format is then data if decoding and encoding the value gives the same bytes.
//  4. A latch's values are a number, an id or empty. Each is data if the codec decodes it.
//
// A gate's key has any name, so its value alone decides.
type RecipeFilter[T any] struct {
	// Prefix precedes the Key of each KV, and includes the client's namespace.
	Prefix string
	Codec  Codec[T]

	records map[string]bool // the keys of the candidates' records that Note has seen, with the prefix
}

// Note remembers kv if it is a candidate's record. Call Note for all keys of a read or a revision before Hides.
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
	if IsGate(kv.Value) {
		return true
	}
	if kv.Lease == 0 {
		return f.hidesUnleased(kv)
	}
	parent, last := Split(f.Prefix + kv.Key)
	namedAfterLease := parent != "" && LeaseDigits(last) == ID(kv.Lease)
	if namedAfterLease {
		return f.isLock(kv.Value) || IsCandidateRecord(f.Prefix, kv) || f.isCandidate(kv) || isParty(f.Prefix+kv.Key, kv.Value)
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

// hidesUnleased is Hides for a key without a lease.
func (f *RecipeFilter[T]) hidesUnleased(kv KV) bool {
	if strings.HasSuffix(kv.Key, LimitSuffix) && limitValue.Match(kv.Value) {
		return !f.roundTrips(kv.Value) // case 2
	}
	key := f.Prefix + kv.Key
	if resemblesLatchKey(key, kv.Value) {
		_, err := f.Codec.Decode(bytes.Clone(kv.Value))
		return err != nil // case 4
	}
	return isBarrierKey(key, kv.Value)
}

// MayHide reports whether Hides is true for kv, or would become true if a candidate's record for kv were stored under the
// prefix.
func (f *RecipeFilter[T]) MayHide(kv KV) bool {
	record := CandidateRecordKey(f.Prefix, kv)
	mayBeCandidate := record != "" && strings.HasPrefix(record, f.Prefix)
	return f.Hides(kv) || mayBeCandidate
}

// isCandidate reports whether Note has seen a candidate's record for kv (case 1).
func (f *RecipeFilter[T]) isCandidate(kv KV) bool {
	return f.records[CandidateRecordKey(f.Prefix, kv)]
}

// isLock reports whether the value of a key that is named after its lease is a lock's.
func (f *RecipeFilter[T]) isLock(value []byte) bool {
	if len(value) == 0 {
		return !f.roundTrips(value) // case 2
	}
	if !isContenderValue(value) {
		return false
	}
	isData := f.roundTrips(value) && f.writesLockFields() // case 3
	return !isData
}

// roundTrips reports whether the program may have written value: the codec decodes value, and encodes the result as the
// same bytes. For a codec that cannot encode, decoding is enough.
func (f *RecipeFilter[T]) roundTrips(value []byte) bool {
	v, err := f.Codec.Decode(bytes.Clone(value))
	if err != nil {
		return false
	}
	again, err := f.Codec.Encode(v)
	return err != nil || bytes.Equal(again, value)
}

// writesLockFields reports whether T looks like a lock's value (case 3). It finds T's fields by encoding an empty T.
func (f *RecipeFilter[T]) writesLockFields() bool {
	v, err := f.Codec.Decode([]byte("{}"))
	if err != nil {
		return false
	}
	empty, err := f.Codec.Encode(v)
	return err == nil && contenderFormat.matches(empty)
}
