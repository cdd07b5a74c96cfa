package safejson

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAppendEscapesWhatDoesNotShow(t *testing.T) {
	for text, want := range map[string]string{
		`{"a":"é上😀\n"}`:               `{"a":"é上😀\n"}`,
		"\"\x7f\u009b\u202eb\u2028\"": `"\u007f\u009b\u202eb\u2028"`,
		"\"a\u200b\u00ad\ufeff\"":     `"a\u200b\u00ad\ufeff"`,
		"\"\U000e0041\"":              `"\udb40\udc41"`,
		"\"\x9b\"":                    `"\ufffd"`,
	} {
		require.Equal(t, "before"+want, string(Append([]byte("before"), []byte(text))))
	}
}
