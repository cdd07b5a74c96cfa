//go:build unix

package checkpoint

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// A child shares its parent's open files, and their locks, from the fork until it executes its program.
func TestNoLockStaysWithAChildProcess(t *testing.T) {
	readers := map[string]func(path string) error{
		"verify": func(path string) error {
			_, err := backgroundScanner.verify(path)
			return err
		},
		"Examine": func(path string) error {
			_, err := Examine(path)
			return err
		},
		"OpenSource": func(path string) error {
			source, err := OpenSource(path, false)
			if err != nil {
				return err
			}
			return source.Close()
		},
	}
	for name, read := range readers {
		t.Run(name, func(t *testing.T) {
			s := create(t, 1)
			require.NoError(t, s.Close())
			forkUntilCleanup(t)
			for range 100 {
				require.NoError(t, read(s.path))
				f, err := os.Open(s.path)
				require.NoError(t, err)
				require.NoError(t, disk.TryLock(f, true))
				require.NoError(t, disk.CloseLocked(f))
			}
		})
	}
}

// forkUntilCleanup starts one child after another. Each fails to execute its program.
func forkUntilCleanup(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	var wg sync.WaitGroup
	wg.Go(func() {
		for t.Context().Err() == nil {
			assert.Error(t, exec.Command(missing).Start())
		}
	})
	t.Cleanup(wg.Wait)
}
