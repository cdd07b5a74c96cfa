package discovery

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// An instance that withdraws deletes its key, as the expiry of its lease would. Readers tell the two apart by the field
// "withdrawn" in the key's last value.

// isWithdrawn reports whether value is the last one of an instance that withdraws.
func isWithdrawn(value []byte) bool {
	if !bytes.Contains(value, []byte(`"withdrawn"`)) { // saves decoding each value twice
		return false
	}
	rec, err := decodeRecord(value)
	return err == nil && rec.Withdrawn
}

// setWithdrawn returns the value of an instance with or without the field "withdrawn".
func setWithdrawn(value []byte, withdrawn bool) []byte {
	if isWithdrawn(value) == withdrawn {
		return value
	}
	rec, _ := decodeRecord(value) // the key keeps only values that decode
	rec.Withdrawn = withdrawn
	value, _ = json.Marshal(rec) // cannot fail: it was decoded from JSON
	return value
}

// withoutWithdrawn returns u as if the keys of withdrawn instances were already deleted, and those keys.
func withoutWithdrawn(u follow.Update) (_ follow.Update, keys []string) {
	for kv := range u.Written() {
		if isWithdrawn(kv.Value) {
			keys = append(keys, kv.Key)
		}
	}
	if len(keys) == 0 {
		return u, nil
	}
	u.KVs = slices.DeleteFunc(slices.Clone(u.KVs), func(kv client.KV) bool { return slices.Contains(keys, kv.Key) })
	u.Events = slices.Clone(u.Events)
	for i, ev := range u.Events {
		if slices.Contains(keys, ev.KV.Key) {
			u.Events[i].Type = client.EventDelete
		}
	}
	return u, keys
}
