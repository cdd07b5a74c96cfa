package checkpoint

import (
	"bytes"
	"io"
	"log/slog"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// decodeBatchBytes is the average size of a section of the file. A section of large values takes several batches, each of
	// which ends with the leaf that reaches this size.
	decodeBatchBytes = 512 << 10
	// decodeAhead is how many batches a decoder may have that are not consumed yet.
	decodeAhead = 4
)

// decodeVersions calls add, on the caller's goroutine, for all versions in revision order. Most of a load's time goes
// into the memory for keys and values, so several goroutines read and decode meanwhile. Of n decoders, each takes every
// n-th section of the leaves.
func decodeVersions(f io.ReaderAt, l layout, log *slog.Logger, add func(state.Fields) error) error {
	var first versionBatch
	o, err := readOutline(f, l, first.decodeRow)
	if err != nil {
		return err
	}
	if err := first.each(add); err != nil {
		return err
	}
	leaves := slices.DeleteFunc(o.leaves, func(l leaf) bool { return !bytes.Equal(l.bucket, keyBucket) })
	leavesPerSection := max(1, int64(len(leaves))*decodeBatchBytes/l.size())
	sections := slices.Collect(slices.Chunk(leaves, int(leavesPerSection)))
	p := newProgress(log, "loading the checkpoint", len(leaves))

	var decoding sync.WaitGroup
	defer decoding.Wait()
	decoders := make([]*decoder, min(readers(), len(sections)))
	for i := range decoders {
		d := newDecoder(o, p)
		decoders[i] = d
		defer close(d.empty)
		decoding.Go(func() { d.run(sections[i:], len(decoders)) })
	}
	for i, section := range sections {
		if err := decoders[i%len(decoders)].consume(len(section), add); err != nil {
			return err
		}
	}
	return nil
}

// decoder fills batches on one goroutine. Each channel has room for all of its batches, so no send blocks.
type decoder struct {
	walker   *walker
	progress *progress
	empty    chan *versionBatch // closed to stop the decoder
	filled   chan *versionBatch
}

func newDecoder(o *outline, p *progress) *decoder {
	d := &decoder{
		walker:   o.newWalker(o.file, nil),
		progress: p,
		empty:    make(chan *versionBatch, decodeAhead),
		filled:   make(chan *versionBatch, decodeAhead),
	}
	for range decodeAhead {
		d.empty <- new(versionBatch)
	}
	return d
}

// run decodes the first of sections, and every stride-th after it.
func (d *decoder) run(sections [][]leaf, stride int) {
	for i := 0; i < len(sections); i += stride {
		for rest := sections[i]; len(rest) > 0; {
			batch, ok := <-d.empty
			if !ok {
				return
			}
			d.fill(batch, rest)
			rest = rest[batch.leaves:]
			d.filled <- batch
		}
	}
}

// fill decodes at least one of leaves into an empty batch.
func (d *decoder) fill(batch *versionBatch, leaves []leaf) {
	d.walker.row = batch.decodeRow
	for _, l := range leaves {
		batch.err = d.walker.leaf(l)
		batch.leaves++
		d.progress.advance()
		if batch.err != nil || batch.bytes >= decodeBatchBytes {
			return
		}
	}
}

// consume passes the versions of the decoder's next leaves to add. It is called beside run.
func (d *decoder) consume(leaves int, add func(state.Fields) error) error {
	for leaves > 0 {
		batch := <-d.filled
		if err := batch.each(add); err != nil {
			return err
		}
		leaves -= batch.leaves
		clear(batch.versions)
		*batch = versionBatch{versions: batch.versions[:0]}
		d.empty <- batch
	}
	return nil
}

// versionBatch holds the versions of successive leaves.
type versionBatch struct {
	versions      []state.Fields
	leaves, bytes int
	err           error // of what follows the last version
}

// decodeRow is a rowFunc that ignores all buckets but that of the versions.
func (b *versionBatch) decodeRow(bucket, k, row []byte) error {
	if !bytes.Equal(bucket, keyBucket) {
		return nil
	}
	b.bytes += len(row)
	return expand(k, row, func(k, row []byte) error {
		var v state.Fields
		if err := decodeVersion(&v, k, row); err != nil {
			return err
		}
		b.versions = append(b.versions, v)
		return nil
	})
}

// each passes the versions to add.
func (b *versionBatch) each(add func(state.Fields) error) error {
	for _, v := range b.versions {
		if err := add(v); err != nil {
			return err
		}
	}
	return b.err
}
