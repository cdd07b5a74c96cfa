package checkpoint

import (
	"bytes"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

const (
	// copyBytes is the size of a step while no Save adds rows, and of a transaction.
	copyBytes = 4 << 20
	// copyRowsMin lets a transaction of large rows exceed that size: it writes the last leaf of the one before again.
	copyRowsMin = 2 * largeLeafRows
)

// rowCopy copies the rows of a file to a new one while Saves change them. Store.writing protects it.
//
// It goes through the key bucket in order, and holds no transaction between its steps. Invariant: up to the key last, the
// new file has the rows of the source, except for those in stale. Each step repairs those, and copies more than Saves have
// added since the step before, so the copy ends under any load. The last step copies the other buckets, which are small.
type rowCopy struct {
	source *file
	path   string
	db     *database

	last     []byte   // the last key that was copied
	stale    [][]byte // keys up to last that Saves have inserted or deleted since the last step
	owed     int      // bytes to copy before the step may end
	content  content  // of the new file
	complete bool
}

// note records that a Save inserts a row into the key bucket, or deletes one if row is nil. c may be nil.
func (c *rowCopy) note(k, row []byte) {
	switch {
	case c == nil:
	case bytes.Compare(k, c.last) <= 0:
		c.stale = append(c.stale, bytes.Clone(k))
	case row != nil:
		c.owed += rowBytes(k, row)
	}
}

// rowBytes is the space that a row takes in a leaf.
func rowBytes(k, row []byte) int { return elementBytes + len(k) + len(row) }

// step copies the next rows from a transaction of the source.
func (c *rowCopy) step(from *bolt.Tx) error {
	c.owed += copyBytes
	for c.owed > 0 && !c.complete {
		var size int64
		err := c.db.update(func(to *bolt.Tx) error {
			size = to.Size()
			return c.write(from, to)
		})
		if err != nil {
			return err
		}
		unmap(c.db.DB, size)
		unmap(from.DB(), from.Size())
	}
	c.owed = 0
	return nil
}

// write is one transaction of a step.
func (c *rowCopy) write(from, to *bolt.Tx) error {
	keys, err := c.table(to, keyBucket)
	if err != nil {
		return err
	}
	source := from.Bucket(keyBucket)
	if err := c.repair(source, keys); err != nil {
		return err
	}
	if err := c.advance(source, keys); err != nil || !c.complete {
		return err
	}
	return c.finish(from, to)
}

// table returns a bucket of the new file, which it creates if necessary.
func (c *rowCopy) table(to *bolt.Tx, name []byte) (table, error) {
	bucket, err := to.CreateBucketIfNotExists(name)
	if err != nil {
		return table{}, err
	}
	bucket.FillPercent = keyFill
	t := table{bucket: bucket, name: name, content: &c.content}
	if bytes.Equal(name, ownBucket) {
		t.content = new(content) // it is not part of the sum
	}
	return t, nil
}

// repair gives the stale keys the rows that they have in the source, or none.
func (c *rowCopy) repair(source *bolt.Bucket, keys table) error {
	for _, k := range c.stale {
		err := keys.delete(k)
		if row := source.Get(k); row != nil && err == nil {
			err = keys.insert(k, row)
		}
		if err != nil {
			return err
		}
	}
	c.stale = nil
	return nil
}

// advance copies one transaction's worth of the rows after last.
func (c *rowCopy) advance(source *bolt.Bucket, keys table) error {
	cursor := source.Cursor()
	k, row := cursor.Seek(c.last)
	if bytes.Equal(k, c.last) {
		k, row = cursor.Next()
	}
	copied := 0
	limit := min(c.owed, copyBytes)
	for rows := 0; k != nil && (copied < limit || rows < copyRowsMin); rows++ {
		if bytes.Compare(k, c.last) <= 0 {
			return fmt.Errorf("key %x after %x: %w", k, c.last, ErrDamaged)
		}
		if err := keys.insert(k, row); err != nil {
			return damaged(err)
		}
		copied += rowBytes(k, row)
		c.last = append(c.last[:0], k...)
		k, row = cursor.Next()
	}
	c.owed -= copied
	c.complete = k == nil
	return nil
}

// finish copies the other buckets, and compares all that was copied with the source's checksum.
func (c *rowCopy) finish(from, to *bolt.Tx) error {
	err := from.ForEach(func(name []byte, source *bolt.Bucket) error {
		if bytes.Equal(name, keyBucket) {
			return nil
		}
		t, err := c.table(to, name)
		if err != nil {
			return err
		}
		return source.ForEach(t.insert)
	})
	if err != nil {
		return damaged(err)
	}
	v, err := readRows(to)
	if err != nil {
		return err
	}
	if want := v.position.content; c.content != want {
		return fmt.Errorf("content differs from its checksum (%d rows of %d): %w", c.content.rows, want.rows, ErrDamaged)
	}
	return nil
}
