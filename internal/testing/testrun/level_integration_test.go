//go:build integration

package testrun

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// If the go command stopped recording tags in test binaries, the integration run would shrink without a failure.
func TestLevelsWithTheTag(t *testing.T) {
	for variable, want := range map[string]Level{"": Integration, "1": Full} {
		t.Setenv("LATCHKEY_TEST_FULL", variable)
		require.Equal(t, want, Size(Default, Integration, Full))
		require.True(t, AtLeast(want))
		require.False(t, AtLeast(want+1))
		require.True(t, RealTime())
	}
}
