//go:build !integration

package testrun

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLevelsWithoutTheTag(t *testing.T) {
	for variable, want := range map[string]Level{"": Default, "1": Full} {
		t.Setenv("LATCHKEY_TEST_FULL", variable)
		require.Equal(t, want, Size(Default, Integration, Full))
		require.True(t, AtLeast(want))
		require.False(t, AtLeast(want+1))
		require.False(t, RealTime())
	}
}
