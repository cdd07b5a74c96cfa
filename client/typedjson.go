package client

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"regexp"
	"strings"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/userjson"
)

func (t *Typed[T]) usesJSON() bool {
	_, is := t.codec.(jsonCodec[T])
	return is
}

// warnOfLoss logs after the commit what a JSON value has lost that tx has read and writes again.
func (t *Typed[T]) warnOfLoss(tx *Tx, key string, written []byte) {
	old := tx.run.read[t.client.ns+key]
	if old.ModRevision == 0 || !t.usesJSON() {
		return
	}
	log := func() *slog.Logger { return t.client.core.log.With("prefix", t.client.ns) }
	tx.AfterCommit(func(Revision) {
		if err := droppedField[T](old.Value, written); err != nil {
			log().Warn("an update has dropped a stored field that this program's type lacks", "key", key, "reason", err)
		}
		if !bytes.Equal(keepLongNumbers[T](old.Value, written, longInteger), written) {
			log().Warn("an update has rounded a long stored number; decode it as int64 or json.Number", "key", key)
		}
	})
}

// droppedField returns an error that names a field which was stored, and is not written because T lacks it.
func droppedField[T any](stored, written []byte) error {
	text, _ := charset.Decode(stored) // what is not valid is not readable, below
	unknown := checkFields[T](text)
	if unknown == nil || checkFields[T](written) != nil { // a MarshalJSON method can write a field that T lacks
		return nil
	}
	if readable := userjson.Unmarshal(stored, new(T)) == nil; !readable {
		return nil // the caller has replaced the value
	}
	return unknown
}

// checkFields returns an error if the JSON value has a field that T lacks.
func checkFields[T any](value []byte) error {
	d := json.NewDecoder(bytes.NewReader(value))
	d.DisallowUnknownFields()
	return d.Decode(new(T))
}

// longNumber finds a number that may have more digits than a float64 holds.
var longNumber = regexp.MustCompile(`[0-9]{16}`)

// longInteger matches a long number unless it has a fraction, which languages print differently for the same float64.
var longInteger = regexp.MustCompile(`^-?[0-9]{16,}$`)

// keepLongNumbers returns updated, the JSON of a value that was decoded from stored and then changed, with the stored digits of
// each number that matches long, that decoding has rounded and that was left as it was. encoding/json decodes a number in an any
// as a float64.
func keepLongNumbers[T any](stored, updated []byte, long *regexp.Regexp) []byte {
	stored, err := charset.Decode(stored)
	if err != nil || !longNumber.Match(stored) {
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
	tree, restored := restoreNumbers(exactJSON(stored), exactJSON(unchanged), exactJSON(updated), long)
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
func restoreNumbers(stored, rounded, updated any, long *regexp.Regexp) (_ any, restored bool) {
	switch updated := updated.(type) {
	case json.Number:
		if exact, ok := stored.(json.Number); ok && rounded == updated && exact != updated && long.MatchString(string(exact)) {
			return exact, true
		}
	case map[string]any:
		stored, _ := stored.(map[string]any)
		rounded, _ := rounded.(map[string]any)
		for name, field := range rounded {
			if exact, ok := restoreNumbers(storedField(stored, rounded, name), field, updated[name], long); ok {
				updated[name] = exact
				restored = true
			}
		}
	case []any:
		stored, _ := stored.([]any)
		rounded, _ := rounded.([]any)
		for i := range min(len(stored), len(rounded), len(updated)) {
			if exact, ok := restoreNumbers(stored[i], rounded[i], updated[i], long); ok {
				updated[i] = exact
				restored = true
			}
		}
	}
	return updated, restored
}

// storedField returns what encoding/json has decoded into a field of rounded. It ignores the case of a stored name that no
// field has exactly.
func storedField(stored, rounded map[string]any, name string) any {
	if field, found := stored[name]; found {
		return field
	}
	for other, field := range stored {
		if _, taken := rounded[other]; !taken && strings.EqualFold(other, name) {
			return field
		}
	}
	return nil
}
