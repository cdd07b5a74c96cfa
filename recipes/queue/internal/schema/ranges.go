package schema

import (
	"slices"
	"strconv"
)

// countDigits is the length of the count with which a record ends.
const countDigits = 12

// DeleteItems returns the deletions of items that are no chunks. Items that one writer has numbered consecutively share
// one range, because no other key can be between them. It sorts keys.
func DeleteItems(keys []string) (ops []Op) {
	slices.Sort(keys)
	for i, key := range keys {
		if i > 0 && isSuccessor(keys[i-1], key) {
			ops[len(ops)-1].End = key + "\x00"
		} else {
			ops = append(ops, Delete(key))
		}
	}
	return ops
}

// isSuccessor reports whether two keys differ only in the counts of their records, and those by one.
func isSuccessor(key, next string) bool {
	at := len(key) - countDigits
	if at < 1 || len(next) != len(key) || key[at-1] != '-' || key[:at] != next[:at] {
		return false
	}
	count, err := strconv.ParseUint(key[at:], 16, 64)
	if err != nil {
		return false
	}
	nextCount, err := strconv.ParseUint(next[at:], 16, 64)
	return err == nil && nextCount == count+1
}
