package client

import (
	"bytes"
	"encoding/json"
	"regexp"
)

// rewrite returns what tx is to store for an encoded value. If tx has read the key as JSON, the long numbers are restored,
// and a dropped field is logged after the commit.
func (t *Typed[T]) rewrite(tx *Tx, key string, encoded []byte) []byte {
	old := tx.run.read[t.client.ns+key]
	if _, isJSON := t.codec.(jsonCodec[T]); !isJSON || old.ModRevision == 0 {
		return encoded
	}
	written := keepLongNumbers[T](old.Value, encoded)
	tx.AfterCommit(func(Revision) { t.warnOfDroppedField(key, old.Value, written) })
	return written
}

// warnOfDroppedField logs if a value that was decoded and written again had a field that T lacks.
func (t *Typed[T]) warnOfDroppedField(key string, old, written []byte) {
	unknown := checkFields[T](old)
	if unknown == nil || checkFields[T](written) != nil { // a MarshalJSON method can write a field that T lacks
		return
	}
	if _, err := t.codec.Decode(old); err != nil {
		return // the caller has replaced a value that it could not read
	}
	log := t.client.core.log.With("prefix", t.client.ns)
	log.Warn("an update has dropped a stored field that this program's type lacks", "key", key, "reason", unknown)
}

// checkFields returns an error if the JSON value has a field that T lacks.
func checkFields[T any](value []byte) error {
	d := json.NewDecoder(bytes.NewReader(value))
	d.DisallowUnknownFields()
	return d.Decode(new(T))
}

// longNumber finds a number that may have more digits than a float64 holds.
var longNumber = regexp.MustCompile(`[0-9]{16}`)

// keepLongNumbers returns updated, the JSON of a value that was decoded from stored and then changed, with the stored digits of
// each number that decoding has rounded and that was left as it was. encoding/json decodes a number in an any as a float64.
func keepLongNumbers[T any](stored, updated []byte) []byte {
	if !longNumber.Match(stored) {
		return updated
	}
	v, err := jsonCodec[T]{}.Decode(stored)
	if err != nil {
		return updated
	}
	unchanged, err := json.Marshal(v)
	if err != nil || bytes.Equal(unchanged, stored) {
		return updated
	}
	tree, restored := restoreNumbers(exactJSON(stored), exactJSON(unchanged), exactJSON(updated))
	if !restored {
		return updated
	}
	out, err := json.Marshal(tree)
	if err != nil {
		return updated
	}
	return out
}

// exactJSON decodes valid JSON without rounding.
func exactJSON(b []byte) (tree any) {
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	_ = d.Decode(&tree) // it has been decoded or encoded before
	return tree
}

// restoreNumbers puts the long numbers of stored into updated where that has the number of rounded, and reports whether any
// differed.
func restoreNumbers(stored, rounded, updated any) (_ any, restored bool) {
	switch updated := updated.(type) {
	case json.Number:
		if exact, ok := stored.(json.Number); ok && rounded == updated && exact != updated && longNumber.MatchString(string(exact)) {
			return exact, true
		}
	case map[string]any:
		stored, _ := stored.(map[string]any)
		rounded, _ := rounded.(map[string]any)
		for name, field := range updated {
			if exact, ok := restoreNumbers(stored[name], rounded[name], field); ok {
				updated[name] = exact
				restored = true
			}
		}
	case []any:
		stored, _ := stored.([]any)
		rounded, _ := rounded.([]any)
		for i := range min(len(stored), len(rounded), len(updated)) {
			if exact, ok := restoreNumbers(stored[i], rounded[i], updated[i]); ok {
				updated[i] = exact
				restored = true
			}
		}
	}
	return updated, restored
}
