package keyrange

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrefixEnd(t *testing.T) {
	for prefix, want := range map[string]string{
		"a/":        "a0",
		"\x00":      "\x01",
		"a\x7f":     "a\x80", // a byte, not a rune
		"a\xfe":     "a\xff",
		"a\xff\xff": "b",
		"\xffa":     "\xffb",
		"\xff\xff":  NoEnd,
		"":          NoEnd,
	} {
		require.Equal(t, want, PrefixEnd(prefix), "%q", prefix)
	}
}
