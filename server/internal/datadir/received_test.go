package datadir

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A checkpoint that comes again, as it does when the answer to the first was lost or
// somebody else leads, does not take the place of the file that is being installed.
func TestCheckpointComesAgainWhileItIsInstalled(t *testing.T) {
	s := &Received{dir: t.TempDir()}
	Receive := func(index uint64, content string) {
		_, err := s.Receive(index, strings.NewReader(content), func(string, uint64) error { return nil })
		require.NoError(t, err)
	}
	Receive(7, "first")
	path, err := s.Claim(7)
	require.NoError(t, err)
	Receive(7, "again")
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "first", string(got))
	require.Empty(t, s.kept)

	Receive(8, "next")
	_, err = s.Claim(8)
	require.NoError(t, err)
}
