package schema

import "github.com/latchkey-go/latchkey/internal/layout"

// This file has dead letters and their pointers.
//
// A dead letter holds no unique key, so a pointer leads from the key to the letter. The two are written together. To replace
// or remove a key's job deletes all of the key's pointers, and as many letters as fit. A letter that has lost its pointer is
// void: a redrive deletes it.

const (
	// PointerPrefix has the pointers of all unique keys.
	PointerPrefix = layout.QueuePointers
	// LettersMax is how many dead letters a replacement or a removal deletes.
	LettersMax = 8
)

// PointersOf is the prefix of a unique key's pointers.
func PointersOf(hash string) string { return PointerPrefix + hash + "/" }

// PointerKey is written with the dead letter of a job that has held a unique key to its end.
func PointerKey(it *Item) string { return PointersOf(it.Unique) + it.Job }

// PutLetter returns the writes of the dead letter of a job that has died at a time, in ms since 1970.
func PutLetter(it *Item, died int64) []Op {
	letter := *it
	letter.Tried = ""
	letter.Hung = ""
	letter.Repeats = 0
	letter.Postponed = 0
	letter.Died = died
	letter.Pointed = it.Unique != "" && !it.AtStart
	ops := []Op{Put(DeadKey(it.Job), letter.Encode())}
	if letter.Pointed {
		ops = append(ops, Put(PointerKey(it), nil))
	}
	return ops
}

// DeleteLetters returns the writes that delete some dead letters of a unique key with their progress, and make its other
// letters void.
func DeleteLetters(hash string, jobs []string) []Op {
	ops := []Op{DeleteAll(PointersOf(hash))}
	for _, job := range jobs {
		ops = append(ops, Delete(DeadKey(job)), Delete(ProgressKey(job)))
	}
	return ops
}

// noLetterSince holds if a unique key has no dead letter that was written after a revision.
func noLetterSince(hash string, rev int64) Compare {
	pointers := GetAll(PointersOf(hash))
	return Compare{Key: pointers.Key, End: pointers.End, Field: FieldMod, Less: true, Rev: rev + 1}
}

// Redrive moves a dead letter back into the queue, due now, with its attempts reset and its unique key held again. The
// job keeps its ID.
func Redrive(dead KV, conf *Config, now int64) (Txn, error) {
	it, err := DecodeItem(dead)
	n, _, record, ok := ParseJobID(it.Job)
	if err != nil || !ok {
		return Txn{}, ErrDamaged
	}
	needsPointer := it.Pointed
	it.Failures = 0
	it.Crashes = 0
	it.Expires = 0
	it.Died = 0
	it.Pointed = false
	shard := conf.Keep(n, it.Group)
	if tenant := RecordTenant(record); conf.IsLimited(tenant) {
		shard = conf.Home(tenant)
	}
	free, ops := (&Draft{Shard: shard, Due: max(1, now), Item: it}).Put()
	t := Txn{
		If:   append(free, CreateIs(dead.Key, dead.Create), ModIs(ConfigKey, conf.Mod)),
		Then: append(ops, Delete(dead.Key), Delete(ResultKey(it.Job))),
	}
	if it.Unique != "" { // also a letter that needs no pointer can have that of the job's previous letter
		t.Then = append(t.Then, Delete(PointerKey(it)))
	}
	if needsPointer {
		t.If = append(t.If, Compare{Key: PointerKey(it), Field: FieldValue}) // false only if it is missing
	}
	return t, nil
}

// DeleteVoid deletes a void letter with its progress.
func DeleteVoid(dead KV) Txn {
	return Txn{
		If:   []Compare{CreateIs(dead.Key, dead.Create)},
		Then: []Op{Delete(dead.Key), Delete(ProgressKey(Record(dead.Key)))},
	}
}
