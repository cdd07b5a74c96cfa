package datadir

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Between fork and exec, a child process has a copy of every descriptor.
func TestLockEndsAlthoughItsDescriptorHasACopy(t *testing.T) {
	l := layout{root: t.TempDir()}
	lock, err := lockDataDir(l)
	require.NoError(t, err)
	copied, err := syscall.Dup(int(lock.file.Fd()))
	require.NoError(t, err)
	defer syscall.Close(copied)
	require.NoError(t, lock.Close())

	lock, err = lockDataDir(l)
	require.NoError(t, err)
	require.NoError(t, lock.Close())
}
