package checkpoint

import (
	"bytes"
	"io"
)

// outline is the result of a walk that has left out the leaves, which are nearly all of a file. They can then be read in
// any order, on several goroutines. When each has been read once, all checks of a whole walk have been made.
type outline struct {
	file    io.ReaderAt
	layout  layout
	seen    pageSet
	buckets map[string]bool
	leaves  []leaf // in the order of their rows
}

// leaf is a page that was left out, with what its parent says about it. Its keys are at least low and below high, where
// not nil.
type leaf struct {
	id                uint64
	depth             int
	bucket, low, high []byte
}

// readOutline walks the branch pages. It also reads the first leaf of each bucket, and calls row for its rows. bbolt keeps
// all leaves of a bucket at one depth, so those rows precede the ones that are left out.
func readOutline(f io.ReaderAt, l layout, row rowFunc) (*outline, error) {
	o := &outline{file: f, layout: l, seen: newPageSet(l), buckets: make(map[string]bool)}
	w := o.newWalker(f, row)
	w.names = o.buckets
	w.postpone = o.add
	return o, w.page(l.root, 0, nil, nil, nil)
}

func (o *outline) add(l leaf) {
	l.bucket = bytes.Clone(l.bucket)
	l.low = bytes.Clone(l.low)
	l.high = bytes.Clone(l.high)
	o.leaves = append(o.leaves, l)
}

// newWalker returns a walker for one goroutine. f has the content of the outline's file.
func (o *outline) newWalker(f io.ReaderAt, row rowFunc) *walker {
	return &walker{file: f, layout: o.layout, seen: o.seen, row: row}
}

// leaf walks a page that an outline has left out, under guard.
func (w *walker) leaf(l leaf) error {
	return guard(func() error { return w.page(l.id, l.depth, l.bucket, l.low, l.high) })
}
