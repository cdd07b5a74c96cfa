package datadir

import "io"

// syncBytes is how much of a snapshot is written between two syncs. A sync of the WAL may have to wait for one of them.
const syncBytes = 4 << 20

// syncWriter is a file that is written in order.
type syncWriter interface {
	io.Writer
	Sync() error
}

// syncingWriter syncs a file after every syncBytes. The caller syncs the rest.
type syncingWriter struct {
	file     syncWriter
	unsynced int
}

func (w *syncingWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	w.unsynced += n
	if err != nil || w.unsynced < syncBytes {
		return n, err
	}
	w.unsynced = 0
	return n, w.file.Sync()
}
