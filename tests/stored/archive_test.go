package stored_test

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/tests/stored"
)

// archive is the data of one release, in memory.
type archive struct {
	version  string
	contents stored.Contents
	files    []file
}

// file omits the zeros at its end. Checkpoints and WAL segments are preallocated, and each subtest needs a copy.
type file struct {
	name string
	data []byte
	size int64
}

func readArchive(t *testing.T, version string) archive {
	zipped, err := zip.OpenReader(filepath.Join("testdata", version+".zip"))
	require.NoError(t, err, "each release needs its data: run tests/stored/make.sh %s", version)
	defer zipped.Close()

	a := archive{version: version}
	for _, f := range zipped.File {
		if f.Mode().IsDir() {
			continue
		}
		data, err := fs.ReadFile(zipped, f.Name)
		require.NoError(t, err)
		if f.Name == "contents.json" {
			require.NoError(t, json.Unmarshal(data, &a.contents))
		}
		a.files = append(a.files, file{name: f.Name, data: bytes.Clone(bytes.TrimRight(data, "\x00")), size: int64(len(data))})
	}
	return a
}

// extract returns the path of a new copy of one of the archive's files or directories.
func (a archive) extract(t *testing.T, name string) string {
	dir := t.TempDir()
	for _, f := range a.files {
		if top, _, _ := strings.Cut(f.name, "/"); top != name {
			continue
		}
		path := filepath.Join(dir, f.name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, f.data, 0o600))
		require.NoError(t, os.Truncate(path, f.size))
	}
	return filepath.Join(dir, name)
}
