package datadir

import (
	"cmp"
	"io"
	"sync"
)

// syncBytes is how much of a snapshot is written between two syncs. A sync of the WAL may have to wait for one of them.
const syncBytes = 4 << 20

// syncWriter is a file that is written in order. Sync may be called during Write.
type syncWriter interface {
	io.Writer
	Sync() error
}

// writeSynced gives fill a writer to file, and returns when all that it wrote is durable.
func writeSynced(file syncWriter, fill func(io.Writer) error) error {
	w := &syncingWriter{file: file}
	fillErr := fill(w)
	syncErr := w.awaitSync()
	if err := cmp.Or(fillErr, syncErr); err != nil {
		return err
	}
	return file.Sync()
}

// syncingWriter syncs a file after every syncBytes. The next syncBytes are written during that sync.
type syncingWriter struct {
	file     syncWriter
	unsynced int
	syncing  sync.WaitGroup
	err      error // of the first sync that failed; read only after syncing.Wait
}

func (w *syncingWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	w.unsynced += n
	if err != nil || w.unsynced < syncBytes {
		return n, err
	}
	if err := w.awaitSync(); err != nil {
		return n, err
	}
	w.unsynced = 0
	w.syncing.Go(func() { w.err = w.file.Sync() })
	return n, nil
}

func (w *syncingWriter) awaitSync() error {
	w.syncing.Wait()
	return w.err
}
