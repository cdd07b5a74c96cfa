package cmdutil

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVersionOf(t *testing.T) {
	for built, want := range map[string]string{
		"v1.2.3": "1.2.3", "v0.0.0-20261225210000-29655fe00000+dirty": "0.0.0-20261225210000-29655fe00000+dirty",
		"(devel)": develVersion, "": develVersion,
	} {
		require.Equal(t, want, versionOf(&debug.BuildInfo{Main: debug.Module{Version: built}}, true))
	}
	require.Equal(t, develVersion, versionOf(nil, false))
}
