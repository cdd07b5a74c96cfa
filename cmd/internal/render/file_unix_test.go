//go:build unix

package render

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReplaceKeepsLinksModeAndOwner(t *testing.T) {
	dir := t.TempDir()
	link, target := filepath.Join(dir, "enabled", "site"), filepath.Join(dir, "site.conf")
	require.NoError(t, os.Mkdir(filepath.Dir(link), 0o755))
	require.NoError(t, os.Symlink("../site.conf", link))
	replace := func(text string) fs.FileInfo {
		f, err := openFile(link)
		require.NoError(t, err)
		f.check = func(_ context.Context, candidate string) error {
			require.True(t, sameFile(t, filepath.Dir(link), filepath.Dir(candidate)), "the check gets a path beside the link")
			checked, err := os.ReadFile(candidate)
			require.Equal(t, text, string(checked))
			return err
		}
		_, err = f.replace(t.Context(), []byte(text))
		require.NoError(t, err)
		written, err := os.ReadFile(target)
		require.NoError(t, err)
		require.Equal(t, text, string(written))
		info, err := os.Stat(link)
		require.NoError(t, err)
		return info
	}
	first := replace("through a dangling link")
	require.True(t, os.SameFile(first, replace("through a dangling link")), "nothing is written if nothing differs")

	owner := os.Getuid()
	if owner == 0 {
		owner = 4321
	}
	require.NoError(t, os.Chown(target, owner, -1))
	require.NoError(t, os.Chmod(target, 0o660))
	second := replace("second")
	require.False(t, os.SameFile(first, second), "a reader of the old file sees no change")
	require.Equal(t, fs.FileMode(0o660), second.Mode())
	require.EqualValues(t, owner, second.Sys().(*syscall.Stat_t).Uid)

	memory := (&file{path: target, rights: &rights{info: second}}).memory()
	_, err := memory.replace(t.Context(), []byte("{}"))
	require.NoError(t, err)
	private, err := os.Stat(memory.path)
	require.NoError(t, err)
	require.Equal(t, fs.FileMode(0o600), private.Mode())
	require.EqualValues(t, owner, private.Sys().(*syscall.Stat_t).Uid)

	beside, err := os.ReadDir(filepath.Dir(link))
	require.NoError(t, err)
	require.Len(t, beside, 1)

	require.NoError(t, os.Symlink("loop", filepath.Join(dir, "loop")))
	for _, bad := range []string{dir, filepath.Join(dir, "loop"), filepath.Join(dir, "missing", "out")} {
		_, _, err := resolve(bad)
		require.ErrorContains(t, err, bad)
	}
}

func sameFile(t *testing.T, a, b string) bool {
	first, err := os.Stat(a)
	require.NoError(t, err)
	second, err := os.Stat(b)
	require.NoError(t, err)
	return os.SameFile(first, second)
}

func TestMirrorHasTheCandidateBesideWhatItIncludes(t *testing.T) {
	etc, data := t.TempDir(), t.TempDir()
	link, included, candidate := filepath.Join(etc, "nginx.conf"), filepath.Join(etc, "mime.types"), filepath.Join(data, "candidate")
	require.NoError(t, os.Symlink(filepath.Join(data, "out"), link))
	require.NoError(t, os.WriteFile(included, nil, 0o644))
	require.NoError(t, os.WriteFile(candidate, nil, 0o644))
	f, err := openFile(link)
	require.NoError(t, err)
	path, remove, err := f.aliasInMirror(candidate)
	require.NoError(t, err)
	require.True(t, sameFile(t, candidate, path))
	require.True(t, sameFile(t, included, filepath.Join(filepath.Dir(path), "mime.types")))
	remove()
	require.NoDirExists(t, filepath.Dir(path))
	require.FileExists(t, included)
}

func TestDeletedFileGetsItsModeBack(t *testing.T) {
	inRig(t, `{{key "k" "default"}}`, func(t *testing.T, r *rig) {
		require.NoError(t, os.WriteFile(r.conf.Out, nil, 0o600))
		r.run()
		r.after(time.Second, "default")
		require.NoError(t, os.Remove(r.conf.Out))
		r.put("k", "secret")
		r.after(time.Second, "secret")
		info, err := os.Stat(r.conf.Out)
		require.NoError(t, err)
		require.Equal(t, fs.FileMode(0o600), info.Mode())
	})
}

func TestShellReadsWhatWasQuoted(t *testing.T) {
	for _, text := range []string{"", "pa$$word", "it's `id` \\ \"a\"\n\xff *"} {
		word, err := shellQuote(text)
		require.NoError(t, err)
		read, err := exec.CommandContext(t.Context(), "sh", "-c", "V="+word+`; printf %s "$V"`).Output()
		require.NoError(t, err)
		require.Equal(t, text, string(read))
	}
	_, err := shellQuote("a\x00b")
	require.ErrorContains(t, err, "NUL")
}
