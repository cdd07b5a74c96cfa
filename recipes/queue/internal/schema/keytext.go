package schema

import "github.com/latchkey-go/latchkey/internal/layout"

// keyTextMax limits the bytes of a unique key that an item shows.
const keyTextMax = 256

// KeyText returns what an item stores of a unique key besides its hash: the key, or the start of a long one and "…".
// A result is its own KeyText, so a copy of a job shows the same text.
func KeyText(key string) string {
	const ellipsis = "…"
	if len(key) <= keyTextMax {
		return key
	}
	return layout.TruncateText(key, keyTextMax-len(ellipsis)) + ellipsis
}
