package server

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionsAndOverflowFitTheFileLimit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ wanted, files, connections, overflow int }{
		{20_000, 1 << 20, 20_000, 1024},
		{20_000, 16_384, 15_648, 512},
		{20_000, 1024, 768, 32},
		{60, 1024, 60, 740},
		{60, 100, 1, 32},
	} {
		connections, overflow := fitFiles(c.wanted, c.files)
		require.Equal(t, []int{c.connections, c.overflow}, []int{connections, overflow}, "%+v", c)
	}
}
