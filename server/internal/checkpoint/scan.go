package checkpoint

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"runtime"
	"slices"
	"sync"
)

// readersMax limits the goroutines that read one file. With more, the disk or the building of the key tree is the limit.
const readersMax = 4

// readers is the number of goroutines for a member that cannot serve until it has read a file.
func readers() int { return min(runtime.GOMAXPROCS(0), readersMax) }

// scanner checks all pages of a file as walk does, but in the order of the file. A disk delivers that order fastest, and
// the pages are in the page cache afterwards, for bbolt and for a load.
type scanner struct {
	goroutines int          // each reads one contiguous part
	log        *slog.Logger // of the progress
}

// backgroundScanner leaves the other cores to a member's clients.
var backgroundScanner = scanner{goroutines: 1, log: silent}

func parallelScanner(log *slog.Logger) scanner { return scanner{goroutines: readers(), log: log} }

// scan returns the names of the buckets. It calls newPart, on the caller's goroutine, for each part of the file, and
// gives the rows of that part to the result. Parts are read concurrently.
//
// A failed read is not ErrDamaged: it may succeed later, and says nothing about the content.
func (s scanner) scan(f io.ReaderAt, l layout, newPart func() rowFunc) (map[string]bool, error) {
	buckets, err := s.scanParts(f, l, newPart)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, failed
	}
	return buckets, err
}

func (s scanner) scanParts(f io.ReaderAt, l layout, newPart func() rowFunc) (map[string]bool, error) {
	o, err := readOutline(f, l, newPart())
	if err != nil {
		return nil, err
	}
	slices.SortFunc(o.leaves, func(a, b leaf) int { return cmp.Compare(a.id, b.id) })
	p := newProgress(s.log, "verifying the checkpoint", len(o.leaves))
	parts := slices.Collect(slices.Chunk(o.leaves, len(o.leaves)/s.goroutines+1))
	errs := make([]error, len(parts))
	var reading sync.WaitGroup
	for i, part := range parts {
		w := o.newWalker(newForwardReader(f), newPart())
		reading.Go(func() { errs[i] = scanPart(w, part, p) })
	}
	reading.Wait()
	return o.buckets, cmp.Or(errs...)
}

func scanPart(w *walker, part []leaf, p *progress) error {
	for _, l := range part {
		if err := w.leaf(l); err != nil {
			return err
		}
		p.advance()
	}
	return nil
}

// readAheadBytes is the size of one read of readAhead or a forwardReader.
const readAheadBytes = 256 << 10

// forwardReader buffers reads at ascending offsets. It reads across small gaps, at which the kernel would stop reading ahead.
type forwardReader struct {
	file   io.ReaderAt
	offset int64 // of data
	data   []byte
}

func newForwardReader(f io.ReaderAt) *forwardReader {
	return &forwardReader{file: f, data: make([]byte, 0, readAheadBytes)}
}

// ReadAt implements io.ReaderAt, for one goroutine.
func (r *forwardReader) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		data, err := r.from(offset + int64(n))
		if err != nil {
			return n, err
		}
		n += copy(p[n:], data)
	}
	return n, nil
}

// from returns at least one byte of the file from offset on, or an error.
func (r *forwardReader) from(offset int64) ([]byte, error) {
	if offset >= r.offset && offset < r.offset+int64(len(r.data)) {
		return r.data[offset-r.offset:], nil
	}
	r.offset = offset - offset%readAheadBytes
	n, err := r.file.ReadAt(r.data[:readAheadBytes], r.offset)
	r.data = r.data[:n]
	if offset >= r.offset+int64(n) {
		return nil, err
	}
	return r.data[offset-r.offset:], nil
}
