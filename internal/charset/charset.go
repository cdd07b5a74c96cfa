// Package charset turns bytes into text. It is pure.
//
// Text is UTF-8, or UTF-16 that begins with a byte order mark. It has no NUL, which is how UTF-16 without a mark and
// UTF-32 show. No other encoding is guessed. Payloads are bytes, and come here only when they are read as JSON.
package charset

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// Mark is the byte order mark. Decoding drops the one at the start. Others remain where files were joined.
const Mark = "\ufeff"

// ErrInvalid quotes nothing of the input, which may be a secret. The caller adds the input's name.
var ErrInvalid = errors.New("not valid text: save it as UTF-8")

// NewReader returns r as UTF-8 without its mark, without waiting for more than the next character. What is not valid in r is not valid
// in the result either, so the caller must [Check] what it reads.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newDecoder()) }

// Decode is [NewReader] and [Check] for a whole input. Its error names the first line that is not valid. It returns the
// text even then, for a caller that uses only a part of it. The text may share the memory of content.
func Decode(content []byte) ([]byte, error) {
	if Check(content) == nil { // saves a copy of each job and message
		return bytes.TrimPrefix(content, []byte(Mark)), nil
	}
	text, _, err := transform.Bytes(newDecoder(), content)
	if err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if err := Check(line); err != nil {
			return text, fmt.Errorf("line %d: %w", number, err)
		}
	}
	return text, nil
}

// Check returns [ErrInvalid] unless text is UTF-8 without a NUL.
func Check(text []byte) error {
	if !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		return ErrInvalid
	}
	return nil
}

// TrimSpace is [strings.TrimSpace], with a mark as white space. An argument or variable has one after "$(cat FILE)".
func TrimSpace(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || string(r) == Mark })
}
