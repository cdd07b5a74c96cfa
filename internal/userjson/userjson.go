// Package userjson reads and writes the JSON of users' values. It is pure.
//
// It is encoding/json with two differences. JSON is text as package charset defines it, so it may begin with a byte order
// mark. And where encoding/json would put U+FFFD in the place of invalid UTF-8 or of half a surrogate pair, the value is
// refused.
package userjson

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"

	"github.com/latchkey-go/latchkey/internal/charset"
)

var options = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))

// Unmarshal decodes data into v. If v points to a [json.RawMessage], the strings stay as they are.
func Unmarshal(data []byte, v any) error {
	text, err := charset.Decode(data)
	if err != nil {
		return err
	}
	if _, isRaw := v.(*json.RawMessage); isRaw {
		return json.Unmarshal(text, v)
	}
	return jsonv2.Unmarshal(text, v, options)
}

// Marshal returns the JSON of v. If v is a [json.RawMessage], it is read as text, and its strings stay as they are.
func Marshal(v any) ([]byte, error) {
	raw, isRaw := v.(json.RawMessage)
	if !isRaw || raw == nil {
		return jsonv2.Marshal(v, options)
	}
	text, err := charset.Decode(raw)
	if err != nil {
		return nil, err
	}
	return json.Marshal(json.RawMessage(text))
}
