package schema

import (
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
