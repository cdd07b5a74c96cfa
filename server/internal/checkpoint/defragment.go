package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// defragPattern names the new file of a Defragment, in the checkpoint's directory.
const defragPattern = "defrag-*.tmp"

// errInstalled: an Install has replaced the file that was being copied.
var errInstalled = errors.New("a snapshot was installed meanwhile")

// Defragment replaces the file by a copy without its free pages. The copy has the same rows, so a crash may leave either
// file, and the next Open removes the temporary one. Versions that are still to be removed are copied too: see
// [Store.Removing].
//
// It copies in steps (rowcopy.go), and a Save, an Install or Close waits for at most one. After an Install it starts again.
// An open Snapshot keeps the old file, and its space, until it is closed. Calls wait for each other.
//
// After an error the store goes on with its old file, unless the directory could not be synced: that is final, as in Save.
func (s *Store) Defragment(ctx context.Context) error {
	s.defragmenting.Lock()
	defer s.defragmenting.Unlock()
	err := errInstalled
	for errors.Is(err, errInstalled) {
		err = s.defragment(ctx)
	}
	if err != nil {
		return fmt.Errorf("defragment checkpoint %s: %w", s.path, err)
	}
	return nil
}

// awaitDefragment returns when no Defragment runs, and so no temporary file of one exists.
func (s *Store) awaitDefragment() {
	s.defragmenting.Lock()
	defer s.defragmenting.Unlock()
}

func (s *Store) defragment(ctx context.Context) error {
	_, inUse := s.Size()
	if err := s.checkRoom(inUse); err != nil {
		return err
	}
	c, err := s.beginCopy()
	if err != nil {
		return err
	}
	replaced, err := s.runCopy(ctx, c)
	if err != nil {
		s.discardCopy(c)
		return err
	}
	_ = s.release(replaced) // nothing depends on it any more; freeing its blocks takes time, so writing is not held
	return nil
}

// checkRoom returns an error unless size bytes fit beside the file, and leave room for the member's own writes.
func (s *Store) checkRoom(size int64) error {
	dir := filepath.Dir(s.path)
	return s.room(dir, size, dir)
}

// beginCopy creates the new file, and makes Saves report their changes to the copy.
func (s *Store) beginCopy() (*rowCopy, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.failed != nil {
		return nil, s.failed
	}
	temp, err := os.CreateTemp(filepath.Dir(s.path), defragPattern)
	if err != nil {
		return nil, err
	}
	c := &rowCopy{source: s.file, path: temp.Name()}
	if err = temp.Close(); err == nil {
		c.db, err = openDB(c.path, s.options, func(*database) error { return nil })
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(c.path))
	}
	c.db.NoSync = true // until it is complete
	s.copying = c
	return c, nil
}

// discardCopy removes the new file after an error, which is the one to report.
func (s *Store) discardCopy(c *rowCopy) {
	s.writing.Lock()
	s.copying = nil
	s.writing.Unlock()
	_ = c.db.Close()
	_ = os.Remove(c.path) // the next start tries again
}

// runCopy takes steps until the copy is the store's file, and returns the old one. It syncs between the steps, so that
// a sync of the WAL never has much to wait for.
func (s *Store) runCopy(ctx context.Context, c *rowCopy) (*file, error) {
	for {
		s.at("copying")
		if err := cmp.Or(context.Cause(ctx), s.checkRoom(copyBytes)); err != nil {
			return nil, err
		}
		replaced, err := s.stepCopy(c)
		if replaced != nil || err != nil {
			return replaced, err
		}
		if err := syncFile(s.files, c.path); err != nil {
			return nil, err
		}
	}
}

// stepCopy takes one step. If that completes the copy, it puts the copy in the file's place and returns the old file.
func (s *Store) stepCopy(c *rowCopy) (*file, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := cmp.Or(s.failed, s.Damage()); err != nil {
		return nil, err
	}
	if s.file != c.source {
		return nil, errInstalled
	}
	if err := s.view(c.step); err != nil || !c.complete {
		return nil, err
	}
	s.at("copied")
	if err := syncFile(s.files, c.path); err != nil {
		return nil, err
	}
	// The rename must neither overwrite a file that is not this store's, nor hide that the store's was deleted.
	if err := disk.CheckName(s.file.db.locked, s.path); err != nil {
		return nil, err
	}
	c.db.NoSync = false
	s.copying = nil
	return s.replaceFile(c.path, c.db, s.meta, s.pos)
}
