package datadir

import (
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
