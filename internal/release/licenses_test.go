//go:build unix && integration

package release_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// collect runs .ci/licenses in dir, and returns the files that it has written and its output.
func collect(t *testing.T, dir, pkg string, env ...string) (files map[string]string, output string, err error) {
	t.Helper()
	testrun.Program(t, "bash")
	goroot, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	require.NoError(t, err)
	if _, err := os.Stat(filepath.Join(strings.TrimSpace(string(goroot)), "LICENSE")); err != nil {
		testrun.Missing(t, fmt.Errorf("the test needs a Go installation with its licence, which some distributions remove: %w", err))
	}
	script, err := filepath.Abs("../../.ci/licenses")
	require.NoError(t, err)
	_, err = os.ReadFile(script) // for the test cache
	require.NoError(t, err)
	out := filepath.Join(t.TempDir(), "third party")
	cmd := exec.CommandContext(t.Context(), "bash", script, out, pkg)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	text, failed := cmd.CombinedOutput()
	files = make(map[string]string)
	_ = fs.WalkDir(os.DirFS(out), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			content, err := os.ReadFile(filepath.Join(out, name))
			require.NoError(t, err)
			files[name] = string(content)
		}
		return err
	})
	return files, string(text), failed
}

// A new dependency without a licence fails here, long before a release.
func TestEverythingLinkedHasALicense(t *testing.T) {
	t.Parallel()
	files, output, err := collect(t, "../..", "./cmd/latchkey")
	require.NoError(t, err, output)
	for _, name := range []string{
		"go/LICENSE", "go/PATENTS", "github.com/latchkey-go/latchkey/LICENSE", "go.etcd.io/raft/v3/LICENSE",
		"github.com/prometheus/client_golang/NOTICE", "google.golang.org/grpc/NOTICE.txt",
	} {
		require.NotEmpty(t, files[name], name)
	}
	require.NotContains(t, files, "go.uber.org/goleak/LICENSE", "only tests link it")
}

func TestGoWithoutItsLicenseFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\n[ \"$*\" = 'env GOROOT' ] || exec %q \"$@\"\necho %q\n", testrun.Program(t, "go"), dir)
	testrun.WriteProgram(t, filepath.Join(dir, "go"), script)
	files, output, err := collect(t, "../..", "./internal/release", "PATH="+dir+":"+os.Getenv("PATH"))
	require.NoError(t, err, output)
	require.Contains(t, files["go/LICENSE"], "The Go Authors")
}

func TestLicensesFollowWhatIsLinked(t *testing.T) {
	t.Parallel()
	tree := fstest.MapFS{}
	for name, content := range map[string]string{
		"go.mod":                "module app\ngo 1.27\nrequire (\nx.test/lib v0.0.0\nx.test/win v0.0.0\n)\nreplace x.test/lib => ./lib\nreplace x.test/win => ./win\n",
		"LICENSE":               "app",
		"main.go":               "package main\nimport _ \"x.test/lib/copied/deep\"\nfunc main() {}\n",
		"main_windows.go":       "package main\nimport _ \"x.test/win\"\n",
		"lib/go.mod":            "module x.test/lib\n",
		"lib/Licence.md":        "lib",
		"lib/NOTICE":            "notice",
		"lib/license.go":        "package lib\n",
		"lib/copied/COPYING":    "copied",
		"lib/copied/deep/a.go":  "package deep\n",
		"lib/unused/LICENSE":    "unused",
		"lib/unused/package.go": "package unused\n",
		"win/go.mod":            "module x.test/win\n",
		"win/LICENSE":           "",
		"win/NOTICE":            "a notice is no licence",
		"win/license.go":        "package win\n",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(content)}
	}
	dir := filepath.Join(t.TempDir(), "with space")
	require.NoError(t, os.CopyFS(dir, tree))

	files, output, err := collect(t, dir, ".", "GOOS=linux", "GOWORK=off")
	require.NoError(t, err, output)
	require.Contains(t, files["go/LICENSE"], "The Go Authors")
	delete(files, "go/LICENSE")
	delete(files, "go/PATENTS")
	require.Equal(t, map[string]string{
		"app/LICENSE": "app", "x.test/lib/Licence.md": "lib", "x.test/lib/NOTICE": "notice", "x.test/lib/copied/COPYING": "copied",
	}, files)

	_, output, err = collect(t, dir, ".", "GOOS=windows", "GOARCH=amd64", "GOWORK=off")
	require.Error(t, err)
	require.Contains(t, output, "x.test/win has no licence file")

	_, output, err = collect(t, dir, "./missing", "GOWORK=off")
	require.Error(t, err, output)
}
