package wal

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// ErrNotHeld says that Read was asked for entries that were released or never appended.
var ErrNotHeld = errors.New("wal: entries are not in the WAL")

// Read returns the term of the entry at after, and the entries that follow it up to last: at least one, and no further one
// once they have maxBytes. The caller guarantees that entries up to last are not replaced. Appends go on while it reads.
//
// A failure is not final. It may only mean that a segment was released meanwhile.
func (l *Log) Read(after, last uint64, maxBytes int) (term uint64, entries []*raftpb.Entry, err error) {
	r := &reading{opening: opening{config: l.config}, next: after + 1, last: last, room: maxBytes}
	l.mu.Lock()
	if l.err != nil || after < l.terms.base() || after >= last || last > l.terms.end {
		defer l.mu.Unlock()
		return 0, nil, errors.Join(ErrNotHeld, l.err)
	}
	term, r.terms.runs = l.terms.at(after), slices.Clone(l.terms.runs)
	held := slices.Clone(l.held)
	l.mu.Unlock()

	for _, s := range held {
		if s.max >= r.next && !r.done() {
			if err := r.readSegment(s.number); err != nil {
				return 0, nil, err
			}
		}
	}
	if !r.done() {
		return 0, nil, fmt.Errorf("wal: entry %d is missing or corrupt", r.next)
	}
	return term, r.found, nil
}

// reading is a Read under way. An index may have been written more than once; the entry that counts is the one with the
// term that the log has for it.
type reading struct {
	opening    opening
	terms      terms
	next, last uint64
	room       int // bytes
	found      []*raftpb.Entry
}

func (r *reading) done() bool { return r.next > r.last || r.room <= 0 && len(r.found) > 0 }

// readSegment collects the entries of one segment, up to its end or the first batch that does not verify.
func (r *reading) readSegment(number uint64) (err error) {
	o := &r.opening
	o.file = nil
	defer func() { err = errors.Join(err, o.close()) }()
	if err := o.openSegment(number); err != nil {
		return err
	}
	for at := int64(headerBytes); at < int64(len(o.data)) && !r.done(); {
		f, ok := decodeFrame(o.data[at:], o.seed)
		if !ok || f.kind != kindBatch || f.bytes() > int64(len(o.data))-at {
			return nil
		}
		if f.first <= r.next && r.next < f.first+uint64(f.count) {
			if err := r.readBatch(&f, at); err != nil {
				return err
			}
		}
		at += f.bytes()
	}
	return nil
}

func (r *reading) readBatch(f *frame, at int64) error {
	buf := r.opening.data[at:][:f.bytes()]
	if _, ok := whole(buf); !ok {
		return r.opening.damage(at, "the batch's checksum does not match")
	}
	entries, reason := decodeEntries(bytes.Clone(buf[frameHeader:][:f.payload]), f)
	if reason != "" {
		return r.opening.damage(at, reason)
	}
	for _, e := range entries[r.next-f.first:] {
		if r.done() || e.GetTerm() != r.terms.at(r.next) {
			break
		}
		r.found = append(r.found, e)
		r.next++
		r.room -= entryHeader + len(e.GetData())
	}
	return nil
}
