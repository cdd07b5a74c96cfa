package jsondepth

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOf(t *testing.T) {
	for text, want := range map[string]int{`1`: 0, `"[["`: 0, `[[],{}]`: 2, `{"a\"[":[1]}`: 2, `["\\",[["]"]]]`: 3} {
		require.Equal(t, want, Of([]byte(text)), text)
	}
}
