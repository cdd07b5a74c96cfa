package schema

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnusedShards(t *testing.T) {
	for name, c := range map[string]struct {
		conf Config
		want []Span
	}{
		"new":       {Config{Shards: 32}, []Span{{32, ShardNumbers - 32}}},
		"resharded": {Config{First: 10, Shards: 2, Old: []Span{{2, 3}, {8, 2}}}, []Span{{0, 2}, {5, 3}, {12, ShardNumbers - 12}}},
		"wrapped":   {Config{Shards: 4, Old: []Span{{ShardNumbers - 8, 8}}}, []Span{{4, ShardNumbers - 12}}},
	} {
		require.Equal(t, c.want, c.conf.Unused(), name)
	}
}

func TestShardsOfGroups(t *testing.T) {
	c := &Config{First: 10, Shards: 8, Old: []Span{{First: 2, Shards: 8}}}
	used := make(map[int]int)
	for i := range 800 {
		n := c.Home(fmt.Sprint("group", i))
		require.True(t, c.Current(n))
		used[n]++
	}
	require.Len(t, used, 8)
	for _, n := range used {
		require.Greater(t, n, 50, "%v", used)
	}
	require.Len(t, c.All(), 16)
	require.Equal(t, 3, c.Keep(3, ""))
	require.Equal(t, 12, c.Keep(12, ""))
	require.True(t, c.Current(c.Keep(1, "")))
	require.Equal(t, c.Home("g"), c.Keep(3, "g"))
}
