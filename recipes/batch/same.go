package batch

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
)

// This file decides whether a repeated Create or Start has the input of the first call.

// sumBytes is the part of a hash that is stored with each job.
const sumBytes = 8

// normalJSON removes the differences in how strings are escaped, which differs between releases of Go.
func normalJSON(value []byte) []byte {
	// After an error, the result is the value as it was.
	normal, _ := jsontext.AppendFormat(nil, value, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	return normal
}

func isSameJSON(a, b []byte) bool { return bytes.Equal(normalJSON(a), normalJSON(b)) }

// sumOf returns a hash of a job's value, or "" if that has no JSON. The payload would not do, because a codec or a
// middleware may add a nonce.
func sumOf(v any) string {
	value, err := json.Marshal(v)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(normalJSON(value))
	return base64.RawStdEncoding.EncodeToString(sum[:sumBytes])
}

// checkSameValue returns ErrInvalid if both sums are known, and differ.
func checkSameValue(first, sum string) error {
	if first == "" || sum == "" || first == sum {
		return nil
	}
	return fmt.Errorf("%w: the batch has a job with this key and another value; to change the input, cancel and delete the batch, "+
		"or to keep the first value, add that one again or call Batch.Skip in Go", ErrInvalid)
}
