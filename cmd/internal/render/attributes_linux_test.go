package render

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// readableBy returns the ACL u::rw,u:USER:r,g::-,m::r,o::- as the kernel takes it.
func readableBy(user byte) []byte {
	const none = "\xff\xff\xff\xff"
	return []byte("\x02\x00\x00\x00" + "\x01\x00\x06\x00" + none + "\x02\x00\x04\x00" + string([]byte{user, 0, 0, 0}) +
		"\x04\x00\x00\x00" + none + "\x10\x00\x04\x00" + none + "\x20\x00\x00\x00" + none)
}

func TestReplaceKeepsTheACLAndInheritsNone(t *testing.T) {
	dir := t.TempDir()
	with, without := filepath.Join(dir, "with"), filepath.Join(dir, "without")
	require.NoError(t, os.WriteFile(with, nil, 0o600))
	require.NoError(t, os.WriteFile(without, nil, 0o640))
	require.NoError(t, syscall.Setxattr(with, posixACL, readableBy(33), 0))
	require.NoError(t, syscall.Setxattr(dir, "system.posix_acl_default", readableBy(34), 0))
	for path, want := range map[string][]byte{with: readableBy(33), without: nil} {
		f, err := openFile(path)
		require.NoError(t, err)
		_, err = f.replace(t.Context(), []byte("new"))
		require.NoError(t, err)
		replaced, err := openFile(path)
		require.NoError(t, err)
		require.Equal(t, want, replaced.rights.attributes[posixACL])
		require.Equal(t, f.rights.info.Mode(), replaced.rights.info.Mode())
	}
}
