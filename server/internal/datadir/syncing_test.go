package datadir

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// gatedFile is a file whose syncs wait for their results.
type gatedFile struct {
	written atomic.Int64
	results chan error
}

func (f *gatedFile) Write(p []byte) (int, error) {
	f.written.Add(int64(len(p)))
	return len(p), nil
}

func (f *gatedFile) Sync() error { return <-f.results }

// startWriting writes three and a half times syncBytes, which takes four syncs.
func startWriting() (*gatedFile, <-chan error) {
	f := &gatedFile{results: make(chan error)}
	fill := func(w io.Writer) error {
		half := make([]byte, syncBytes/2)
		for range 7 {
			if _, err := w.Write(half); err != nil {
				return err
			}
		}
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- writeSynced(f, fill) }()
	return f, done
}

func TestSnapshotIsSyncedInParts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, done := startWriting()
		for _, halves := range []int{4, 6, 7, 7} {
			synctest.Wait()
			require.Equal(t, halves*syncBytes/2, int(f.written.Load()), "one further part is written during a sync")
			require.Empty(t, done)
			f.results <- nil
		}
		require.NoError(t, <-done)
	})
}

// The kernel reports a failed write to one sync only, so a later success proves nothing.
func TestEachFailedSyncFailsTheSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		failure := errors.New("input/output error")
		for successes := range 4 {
			f, done := startWriting()
			for range successes {
				f.results <- nil
			}
			f.results <- failure
			close(f.results)
			require.ErrorIs(t, <-done, failure)
		}
	})
}
