// Package safejson makes JSON safe to show in a terminal or a pager.
package safejson

import (
	"fmt"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Append appends text to out. The text is JSON without line breaks or tabs between its tokens. Control and format characters
// and the separators of lines and paragraphs become escapes, so the JSON keeps its meaning. Encoders leave most of them.
func Append(out, text []byte) []byte {
	copied := 0
	for i := 0; i < len(text); {
		if ' ' <= text[i] && text[i] <= '~' {
			i++
			continue
		}
		r, size := utf8.DecodeRune(text[i:])
		isInvalid := r == utf8.RuneError && size == 1
		if isInvalid || unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp) {
			out = append(out, text[copied:i]...)
			for _, unit := range utf16.AppendRune(nil, r) {
				out = fmt.Appendf(out, `\u%04x`, unit)
			}
			copied = i + size
		}
		i += size
	}
	return append(out, text[copied:]...)
}
