package state

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// A version returns the fields that it was made of, whether they are implied or not.
func TestVersionKeepsFields(t *testing.T) {
	for _, f := range []Fields{
		{},
		{Key: "once", Value: []byte("v"), Create: 5, Mod: 5, Sub: math.MaxInt32, Count: 1},
		{Key: "twice in one revision", Create: 5, Mod: 5, Count: 2},
		{Key: "created earlier", Create: 4, Mod: math.MaxInt64, Count: 1},
		{Key: "leased", Create: 5, Mod: 5, Count: 1, Lease: -1},
		{Key: "deleted", Mod: 5, Sub: math.MaxInt32, Deleted: true},
	} {
		require.Equal(t, f, NewVersion(f).Fields())
	}
	require.Zero(t, new(Version).Fields())
}
