package combined

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseKey(t *testing.T) {
	for key, want := range map[string]Job{
		"latchkey:a:1:0": {Request{"a", 1}, 0},
		"latchkey:a b/é:18446744073709551615:63": {Request{"a b/é", math.MaxUint64}, 63},
	} {
		job, ok := ParseKey(key)
		require.True(t, ok, key)
		require.Equal(t, want, job)
	}
	for _, key := range []string{
		"", "a:1:0", "Latchkey:a:1:0", "latchkey:a:1", "latchkey:a:1:", "latchkey:a:1:0:0", "latchkey::1:0", "latchkey:a:0:0",
		"latchkey:a:01:0", "latchkey:a:+1:0", "latchkey:a:1:-1", "latchkey:a:18446744073709551616:0",
		"latchkey:" + strings.Repeat("a", callerBytesMax+1) + ":1:0",
	} {
		_, ok := ParseKey(key)
		require.False(t, ok, key)
	}
}
