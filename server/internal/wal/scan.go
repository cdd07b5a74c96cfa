package wal

import (
	"fmt"
	"io"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// segment reads one segment: all its batches go to replay. It leaves the file open.
func (o *opening) segment(number uint64, oldest, newest bool) error {
	if err := o.openSegment(number); err != nil {
		return err
	}
	if reason := o.begin(&o.header, sectorSum(o.data), oldest); reason != "" {
		return o.damage(0, reason)
	}
	o.held = hold(o.held, &o.header)
	if err := o.frames(); err != nil {
		return err
	}
	switch {
	case newest && o.sealed:
		return o.damage(o.end, "the segment is sealed, but the one that follows is missing")
	case len(o.offsets) == 0:
		// A segment gets its name after its first batch was durable.
		return o.damage(o.end, "the segment's first batch is missing or corrupt")
	case newest:
		return o.tail()
	case !o.sealed:
		// The crash came between the next segment's name and this one's seal: nothing was being written here.
		if rest := o.data[o.end:]; int(zeroSectors(rest)) < len(rest)/sectorBytes {
			return o.damage(o.end, "a batch is corrupt, and another segment follows")
		}
	}
	return nil
}

// openSegment opens a segment, checks its header and reads all of it into data.
func (o *opening) openSegment(number uint64) (err error) {
	name := o.config.path(segmentName(number))
	o.header, o.offsets, o.sealed, o.end = segmentHeader{Number: number}, nil, false, 0
	if o.file, err = o.config.FS.Open(name); err != nil {
		return fmt.Errorf("wal: open segment: %w", err)
	}
	size, err := o.file.Size()
	if err != nil {
		return fmt.Errorf("wal: size of segment: %w", err)
	}
	if size < headerBytes {
		return o.damage(size, "the segment ends inside its header")
	}
	b := make([]byte, headerBytes)
	if err := readFull(o.file, b, 0); err != nil {
		return err
	}
	var h segmentHeader
	magic, version, intact := decodeSector(b, &h)
	if o.anyIdentity {
		o.config.Identity, o.anyIdentity = h.Identity, false
	}
	switch {
	case magic != segmentMagic:
		return o.damage(0, "this is not a segment header")
	case !intact:
		return o.damage(0, "the segment header's checksum does not match")
	case version != formatVersion:
		return fmt.Errorf("%w %d in %s", ErrVersion, version, name)
	case h.Identity != o.config.Identity:
		return foreign(name, h.Identity, o.config.Identity)
	case h.Number != number:
		return o.damage(0, fmt.Sprintf("the file name does not match the segment number %x", h.Number))
	case h.Size != size:
		return o.damage(size, fmt.Sprintf("the segment is %d bytes long, but was created with %d", size, h.Size))
	}
	o.header, o.seed = h, h.seed()
	size -= size % sectorBytes
	o.data = slices.Grow(o.data[:0], int(size))[:size]
	return readFull(o.file, o.data, 0)
}

// frames reads batches up to the first bytes that are not the next one, or a seal. The end is there.
func (o *opening) frames() error {
	for o.end = headerBytes; o.end < int64(len(o.data)); {
		f, ok := decodeFrame(o.data[o.end:], o.seed)
		if !ok {
			return nil
		}
		if f.batch != o.next || f.chain != o.chain {
			return o.damage(o.end, fmt.Sprintf("found batch %d where batch %d belongs", f.batch, o.next))
		}
		if f.bytes() > int64(len(o.data))-o.end {
			return o.damage(o.end, fmt.Sprintf("batch %d is longer than its segment", f.batch))
		}
		buf := o.data[o.end:][:f.bytes()]
		chain, ok := whole(buf)
		if !ok {
			return nil
		}
		if f.kind == kindSeal {
			o.sealed = true
			return nil
		}
		if reason := o.apply(&f, buf, &o.header); reason != "" {
			return o.damage(o.end, reason)
		}
		last := &o.held[len(o.held)-1]
		if f.count > 0 {
			last.max = max(last.max, f.first+uint64(f.count)-1)
		}
		o.chain = chain
		o.offsets = append(o.offsets, o.end)
		o.end += f.bytes()
	}
	return nil
}

// tail decides what stands at the end of the newest segment, where batch number next would begin: nothing, or the remains
// of batches that were never durable, or damage. The file held zeros before, no two batches share a sector, and a header
// says how many sectors of its batch are zeros by right: so a sector with anything in it was written, whole, and a
// batch that is torn has more zero sectors than its header says. It is damage, then, when
//
//   - the sector of a header has something in it, and the header does not verify;
//   - a batch does not verify, and has no more zero sectors than its header says;
//   - any later frame says that this batch, or one after it, was durable when it was written; a later frame that does
//     not say so was written in the same group, before a sync that never returned.
//
// README.md tells what is left: damage that zeroes a whole sector of the last group looks like a crash.
func (o *opening) tail() error {
	o.used = o.end
	rest := o.data[o.end:]
	if len(rest) == 0 {
		return nil
	}
	switch f, ok := decodeFrame(rest, o.seed); {
	case ok && zeroSectors(rest[:f.bytes()]) <= f.blank: // and it does not verify, or frames would have taken it
		return o.damage(o.end, fmt.Sprintf("batch %d was written completely, but its checksum does not match", f.batch))
	case !ok && !isZero(rest[:sectorBytes]):
		return o.damage(o.end, "a batch header was written completely, but its checksum does not match")
	}
	for at := o.end; at < int64(len(o.data)); at += sectorBytes {
		b := o.data[at:][:sectorBytes]
		if isZero(b) {
			continue
		}
		o.used = at + sectorBytes
		if f, ok := decodeFrame(b, o.seed); ok && at > o.end && (f.synced >= o.next || f.batch <= o.next) {
			return o.damage(o.end, fmt.Sprintf(
				"batch %d is missing or corrupt, but batch %d, written when it was durable, follows at offset %d",
				o.next, f.batch, at))
		}
	}
	return nil
}

// readFull fills b. The end of the file before that is an error: the length was asked for before.
func readFull(file disk.File, b []byte, off int64) error {
	n, err := file.ReadAt(b, off)
	if err == io.EOF && n == len(b) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("wal: read segment: %w", err)
	}
	return nil
}
