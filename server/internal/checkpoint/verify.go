package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"runtime/debug"

	bolt "go.etcd.io/bbolt"
)

// verified is what a file says about itself once all of it has been looked at.
type verified struct {
	identity identity
	position position
	meta     Meta
	runs     runSet // set by verifyRows only
}

// verify reads every row of the file without writing to it. What it accepts is safe to open for writing.
func (s scanner) verify(path string) (verified, error) {
	f, err := os.Open(path)
	if err != nil {
		return verified{}, err
	}
	defer f.Close()
	if _, err := inspect(f); err != nil {
		return verified{}, err
	}
	// bbolt's lock, shared, without having bbolt look at any page but the meta pages.
	lock, err := openDB(path, &bolt.Options{ReadOnly: true, Timeout: lockTimeout}, func(*database) error { return nil })
	if err != nil {
		return verified{}, err
	}
	v, err := s.verifyFile(f)
	return v, errors.Join(err, lock.Close())
}

// verifyPages checks as much of a file as bbolt needs to open it for writing: its pages, but not what the rows say.
func (s scanner) verifyPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	l, err := inspect(f)
	if err != nil {
		return err
	}
	_, err = s.scan(f, l, func() rowFunc { return ignoreRow })
	return err
}

func ignoreRow(_, _, _ []byte) error { return nil }

// inspect looks at the meta pages before bbolt does, which makes a new database of an empty file, maps a truncated one
// and faults, and has the same words for everything else.
func inspect(f *os.File) (layout, error) {
	l, err := readMeta(f)
	if err == nil && l.freelist != noFreelist {
		err = fmt.Errorf("has a stored freelist, so another program wrote it: %w", ErrForeign)
	}
	return l, err
}

func readMeta(f *os.File) (layout, error) {
	info, err := f.Stat()
	if err != nil {
		return layout{}, err
	}
	if !info.Mode().IsRegular() {
		return layout{}, fmt.Errorf("not a regular file: %w", ErrForeign)
	}
	head := make([]byte, min(info.Size(), 2*pageBytesMax))
	if _, err := f.ReadAt(head, 0); err != nil && err != io.EOF {
		return layout{}, err
	}
	l, ok := readLayout(head)
	switch {
	case !ok:
		return l, fmt.Errorf("not a database, or both of its meta pages are corrupt: %w", ErrForeign)
	case info.Size() < l.size():
		return l, fmt.Errorf("truncated to %d of %d bytes: %w", info.Size(), l.size(), ErrDamaged)
	}
	return l, nil
}

// verifyFile requires that nobody writes to f meanwhile.
func (s scanner) verifyFile(f *os.File) (v verified, err error) {
	l, err := inspect(f) // again: the file may have been written to before the lock was had
	if err != nil {
		return v, err
	}
	return s.verifyRows(f, l)
}

// VerifySnapshot checks a snapshot file that this program wrote: its hash, and every row. Unlike OpenSource it takes no
// lock, and no memory for the keys.
func VerifySnapshot(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = checkHash(f); err == nil {
		_, err = backgroundScanner.verifyFile(f)
	}
	return errors.Join(err, f.Close())
}

// verifyRows scans the pages that l describes, and compares their rows with the checksum.
func (s scanner) verifyRows(f io.ReaderAt, l layout) (v verified, err error) {
	c, buckets, err := s.count(f, l)
	if err != nil {
		return v, err
	}
	if !buckets[string(ownBucket)] {
		return v, fmt.Errorf("has no bucket %q; an etcd database must be restored first: %w", ownBucket, ErrForeign)
	}
	for _, name := range etcdBuckets {
		if !buckets[string(name)] {
			return v, fmt.Errorf("has no bucket %q: %w", name, ErrDamaged)
		}
	}
	if v, err = c.describe(); err != nil {
		return v, err
	}
	if c.content != v.position.content {
		return v, fmt.Errorf("content differs from its checksum (%d rows of %d): changed by another program, or %w",
			c.content.rows, v.position.content.rows, ErrDamaged)
	}
	v.runs = c.runs
	return v, nil
}

// count returns the census of all rows, and the names of the buckets.
func (s scanner) count(f io.ReaderAt, l layout) (*census, map[string]bool, error) {
	var parts []*census
	buckets, err := s.scan(f, l, func() rowFunc {
		part := newCensus()
		parts = append(parts, part)
		return part.addRow
	})
	all := newCensus()
	for _, part := range parts {
		all.merge(part)
	}
	return all, buckets, err
}

// census counts the rows of a walk as Save does, and keeps those that concern the file as a whole.
type census struct {
	content   content // of etcd's buckets
	own, meta map[string][]byte
	runs      runSet
}

func newCensus() *census {
	return &census{own: make(map[string][]byte), meta: make(map[string][]byte), runs: make(runSet)}
}

func (c *census) add(bucket, k, v []byte) {
	switch string(bucket) {
	case string(ownBucket):
		c.own[string(k)] = bytes.Clone(v)
		return
	case string(metaBucket):
		c.meta[string(k)] = bytes.Clone(v)
	case string(keyBucket):
		if isRun(k) {
			c.runs[runKey(k)] = struct{}{}
		}
	}
	c.content.add(bucket, k, v)
}

// addRow is add as a rowFunc.
func (c *census) addRow(bucket, k, v []byte) error {
	c.add(bucket, k, v)
	return nil
}

// merge adds the rows that another census has counted.
func (c *census) merge(other *census) {
	c.content.rows += other.content.rows
	c.content.sum += other.content.sum
	maps.Copy(c.own, other.own)
	maps.Copy(c.meta, other.meta)
	maps.Copy(c.runs, other.runs)
}

func (c *census) describe() (verified, error) {
	return describe(c.own[string(identityKey)], c.own[string(stateKey)], c.meta[string(confStateKey)])
}

// readRows reads what the file says about itself, by way of bbolt.
func readRows(tx *bolt.Tx) (verified, error) {
	own, meta := tx.Bucket(ownBucket), tx.Bucket(metaBucket)
	if own == nil || meta == nil {
		return verified{}, fmt.Errorf("no bucket %q or %q: %w", ownBucket, metaBucket, ErrDamaged)
	}
	return describe(own.Get(identityKey), own.Get(stateKey), meta.Get(confStateKey))
}

// describe decodes the rows that concern the file as a whole.
func describe(identityRow, stateRow, confRow []byte) (v verified, err error) {
	if v.identity, err = decodeIdentity(identityRow); err != nil {
		return v, damaged(err)
	}
	if v.position, err = decodePosition(stateRow); err != nil {
		return v, damaged(err)
	}
	conf, err := decodeConfState(confRow)
	if err != nil {
		return v, damaged(err)
	}
	v.meta = Meta{
		Index: v.position.index, Term: v.position.term, ConfState: conf,
		ClusterID: v.identity.cluster, MemberID: v.identity.member,
	}
	return v, nil
}

// guard makes errors of the panics and faults with which bbolt answers damage. fn must not call code of others that may
// panic for reasons of its own.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case abortedCommit:
			err = r.err
		default:
			err = &panicError{error: fmt.Errorf("%w: %v", ErrDamaged, r), stack: debug.Stack()}
		}
	}()
	return fn()
}

// panicError is the error of a panic. Its text stays one line.
type panicError struct {
	error
	stack []byte
}

func (e *panicError) Unwrap() error { return e.error }

func panicked(err error) bool {
	_, ok := errors.AsType[*panicError](err)
	return ok
}

// PanicStack returns the stack of the panic that has caused err, for the log. The attribute is empty, and so not logged,
// for any other error.
func PanicStack(err error) slog.Attr {
	if p, ok := errors.AsType[*panicError](err); ok {
		return slog.String("stack", string(p.stack))
	}
	return slog.Attr{}
}

func damaged(err error) error {
	if err == nil || errors.Is(err, ErrForeign) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}
