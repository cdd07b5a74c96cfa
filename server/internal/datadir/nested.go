package datadir

import (
	"fmt"
	"os"
	"path/filepath"
)

// nestedAdvice is for a member whose directory contains another data directory. The files do not say whether that one has
// replaced the member or is a copy or a trial, so the member may start.
const nestedAdvice = "if a restore has replaced this member, it has the old data and must not run; move the one that is not wanted away"

// nested returns the data directories that are directly in this one.
func (l layout) nested() (dirs []string) {
	entries, _ := os.ReadDir(l.root) // opening the member reports an unreadable directory
	for _, e := range entries {
		inner := layout{root: filepath.Join(l.root, e.Name())}
		if _, err := os.Stat(inner.db()); err == nil {
			dirs = append(dirs, inner.root)
		}
	}
	return dirs
}

// checkFounding refuses to found an empty cluster where other data is meant: around another data directory, beside the
// remains of a restore, or in place of files that a running member has lost.
func (l layout) checkFounding(seed Seed) error {
	if seed.Joining {
		return nil
	}
	if dirs := l.nested(); len(dirs) > 0 {
		return fmt.Errorf("%w: %s has no member but contains the data directory %s, so no empty cluster is founded there; "+
			"repeat the restore if one was interrupted, set data-dir to the inner directory to use its data, or move that away",
			ErrForeignDataDir, l.root, dirs[0])
	}
	if remains := l.restoreRemains(); remains != "" && !seed.Founded {
		return fmt.Errorf("%w: a restore into %s has not finished, so no empty cluster is founded there; "+
			"repeat the restore, or delete %s to start without data", ErrForeignDataDir, l.root, remains)
	}
	if exists(l.filesLostMarker()) && !seed.Founded {
		return fmt.Errorf("%w: its files in %s were deleted or moved while it ran, so no empty cluster is founded there; %s",
			ErrDataLost, l.root, l.filesLostAdvice())
	}
	return nil
}
