package endpoint

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShared(t *testing.T) {
	for pair, want := range map[[2]string]bool{
		{"http://a:1", "https://a:1"}:         true,
		{"http://a:1/", "https://a:1"}:        true,
		{"http://a:1", "http://a:1"}:          false,
		{"http://a:1", "https://a:2"}:         false,
		{"http://a:0", "https://a:0"}:         false,
		{"unix:///a.sock", "unixs:///a.sock"}: true,
		{"unix:a.sock", "unixs://a.sock"}:     true,
		{"unix:a.sock", "unixs:b.sock"}:       false,
		{"unix://a:1", "https://a:1"}:         false,
	} {
		require.Equal(t, want, Shared(pair[0], pair[1]), pair)
	}
}
