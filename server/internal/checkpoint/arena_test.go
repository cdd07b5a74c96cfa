package checkpoint

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestArena: what is lent does not overlap until the reset.
func TestArena(t *testing.T) {
	var a arena
	lend := func(sizes ...int) {
		var lent [][]byte
		for i, n := range sizes {
			s := a.space(n)
			require.Len(t, s, 0)
			require.Equal(t, n, cap(s))
			lent = append(lent, append(s, bytes.Repeat([]byte{byte(i)}, n)...))
		}
		for i, s := range lent {
			require.Equal(t, bytes.Repeat([]byte{byte(i)}, sizes[i]), s)
		}
	}
	lend(1, 100, arenaChunkBytes-101, 1, arenaChunkBytes, 10*arenaChunkBytes, 7)
	require.Len(t, a.lent, 4)
	a.reset()
	lend(arenaChunkBytes, arenaChunkBytes, 1)
	require.Len(t, a.lent, 3)
}
