package disk_test

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
)

// TestFileSystems holds both file systems to what FS promises to a program whose machine stays up.
func TestFileSystems(t *testing.T) {
	for name, open := range map[string]func(t *testing.T) (disk.FS, string){
		"os":  func(t *testing.T) (disk.FS, string) { return disk.OS(), t.TempDir() },
		"mem": func(*testing.T) (disk.FS, string) { return disktest.NewMem(1), "/data" },
	} {
		t.Run(name, func(t *testing.T) {
			f, root := open(t)
			checkFileSystem(t, f, filepath.Join(root, "a", "b"))
		})
	}
}

func checkFileSystem(t *testing.T, f disk.FS, dir string) {
	_, err := f.List(dir)
	require.ErrorIs(t, err, fs.ErrNotExist)
	_, err = f.Create(filepath.Join(dir, "x"))
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.NoError(t, f.MkdirAll(dir))
	require.NoError(t, f.MkdirAll(dir), "a directory that exists is no error")
	_, err = f.Open(filepath.Join(dir, "x"))
	require.ErrorIs(t, err, fs.ErrNotExist)
	file, err := f.Create(filepath.Join(dir, "x"))
	require.NoError(t, err)
	n, err := file.WriteAt([]byte("world"), 700)
	require.NoError(t, err)
	require.Equal(t, 5, n)
	_, err = file.WriteAt([]byte("hello"), 0)
	require.NoError(t, err)
	require.NoError(t, file.Sync())
	size, err := file.Size()
	require.NoError(t, err)
	require.EqualValues(t, 705, size)
	want := append(append([]byte("hello"), make([]byte, 695)...), "world"...)
	got := make([]byte, 705)
	_, err = file.ReadAt(got, 0)
	require.NoError(t, err)
	require.Equal(t, want, got)
	n, err = file.ReadAt(make([]byte, 10), 700)
	require.Equal(t, 5, n)
	require.Equal(t, io.EOF, err)
	_, err = file.ReadAt(make([]byte, 1), 705)
	require.Equal(t, io.EOF, err)
	_, err = file.WriteAt([]byte("x"), -1)
	require.Error(t, err)
	_, err = file.ReadAt(make([]byte, 1), -1)
	require.Error(t, err)

	// An open file follows its renaming, and a second handle sees the same bytes.
	second, err := f.Create(filepath.Join(dir, "y"))
	require.NoError(t, err)
	require.NoError(t, f.Rename(filepath.Join(dir, "x"), filepath.Join(dir, "y")))
	_, err = file.WriteAt([]byte("J"), 0)
	require.NoError(t, err)
	again, err := f.Open(filepath.Join(dir, "y"))
	require.NoError(t, err)
	_, err = again.ReadAt(got[:5], 0)
	require.NoError(t, err)
	require.Equal(t, "Jello", string(got[:5]))
	require.NoError(t, file.CheckName(filepath.Join(dir, "y")))
	require.ErrorIs(t, file.CheckName(filepath.Join(dir, "x")), disk.ErrGone)
	require.ErrorIs(t, second.CheckName(filepath.Join(dir, "y")), disk.ErrGone)

	_, err = f.Create(filepath.Join(dir, "w"))
	require.NoError(t, err)
	require.NoError(t, f.SyncDir(dir))
	names, err := f.List(dir)
	require.NoError(t, err)
	require.Equal(t, []string{"w", "y"}, names)
	require.ErrorIs(t, f.Rename(filepath.Join(dir, "x"), filepath.Join(dir, "z")), fs.ErrNotExist)
	require.ErrorIs(t, f.Remove(filepath.Join(dir, "x")), fs.ErrNotExist)
	require.ErrorIs(t, f.SyncDir(filepath.Join(dir, "none")), fs.ErrNotExist)
	require.NoError(t, f.Remove(filepath.Join(dir, "w")))
	truncated, err := f.Create(filepath.Join(dir, "y"))
	require.NoError(t, err)
	size, err = truncated.Size()
	require.NoError(t, err)
	require.Zero(t, size)
	for _, c := range []disk.File{file, second, again, truncated} {
		require.NoError(t, c.Close())
	}
	_, err = file.WriteAt([]byte("x"), 0)
	require.ErrorIs(t, err, fs.ErrClosed)
	require.ErrorIs(t, file.Sync(), fs.ErrClosed)
}

func TestOSKeepsFilesPrivateAndReportsBadDirectories(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	f := disk.OS()
	require.NoError(t, f.MkdirAll(dir))
	file, err := f.Create(filepath.Join(dir, "x"))
	require.NoError(t, err)
	require.NoError(t, file.Close())
	info, err := os.Stat(filepath.Join(dir, "x"))
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode().Perm())
	info, err = os.Stat(dir)
	require.NoError(t, err)
	require.EqualValues(t, 0o700, info.Mode().Perm())
	require.Error(t, f.MkdirAll(filepath.Join(dir, "x")), "a file is no directory")
	require.Error(t, f.MkdirAll(filepath.Join(dir, "x", "y")))
}
