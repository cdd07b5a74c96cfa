package checkpoint

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

const (
	// Open snapshots may keep pinnedBytesMin, or one part in pinnedShare of a larger file, from being reused. Beyond
	// that they are spilled, and a Save waits for the spill only if they keep twice that part.
	pinnedBytesMin = 4 << 20
	pinnedShare    = 8

	// spillPattern names the temporary file of a snapshot, in the checkpoint's directory.
	spillPattern = "spill-*.tmp"
)

// spillSnapshots ends the transactions of the open snapshots if they keep too many pages from being reused, or if the
// next write may have to enlarge the mapping, for which bbolt waits until no transaction is left. writing is held.
func (s *Store) spillSnapshots() {
	s.mu.Lock()
	snapshots := slices.Clone(s.file.snapshots)
	s.mu.Unlock()
	if len(snapshots) == 0 {
		return
	}
	db := s.file.db
	size, _ := s.Size()
	freed := int64(db.Stats().PendingPageN) * int64(db.pageBytes)
	// A compaction may free most of the file, but no more could have been reused than was written.
	pinned := min(freed, db.written()-snapshots[0].writtenBefore)
	switch {
	case pinned > max(pinnedBytesMin, 2*size/pinnedShare) || size > db.mapped/2:
		s.startSpills()
		for _, snapshot := range snapshots {
			snapshot.spilling.Wait()
		}
	case pinned > max(pinnedBytesMin, size/pinnedShare):
		s.startSpills()
	}
}

// startSpills spills the open snapshots in the background, since copying a large file takes seconds.
func (s *Store) startSpills() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snapshot := range s.file.snapshots {
		if !snapshot.spillStarted {
			snapshot.spillStarted = true
			snapshot.spilling.Go(snapshot.spill)
		}
	}
}

// spill moves the snapshot to a temporary file. Its reader goes on meanwhile, and Close ends the copy. If the copy
// fails, the snapshot fails and the store is unharmed.
func (s *Snapshot) spill() {
	dir := filepath.Dir(s.store.path)
	var temp *os.File
	err := disk.CheckRoom(dir, s.size, dir)
	if err == nil {
		temp, err = os.CreateTemp(dir, spillPattern)
	}
	if err == nil {
		s.store.at("spilling")
		_, err = s.WriteTo(temp)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	err = errors.Join(err, s.release())
	s.pages = temp
	if temp != nil && os.Remove(temp.Name()) != nil { // Windows does not remove an open file
		s.temp = temp.Name()
	}
	switch {
	case s.err != nil: // closed meanwhile
		_ = s.release()
	case err != nil:
		s.err = fmt.Errorf("the reader is slow, and the snapshot cannot be moved to a temporary file: %w", errors.Join(err, s.release()))
	}
}
