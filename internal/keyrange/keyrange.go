// Package keyrange computes the ends of key ranges as the etcd v3 API has them. It is pure and imports nothing, so that the
// client, the recipes and the state machine can all use it.
package keyrange

// NoEnd as the end of a range means that the range has no upper limit. It does not sort after the range's keys.
const NoEnd = "\x00"

// PrefixEnd returns the first key after all those that start with prefix. If the prefix is empty or has only 0xff bytes,
// there is no such key, and it returns [NoEnd].
func PrefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return NoEnd
}
