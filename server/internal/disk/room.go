package disk

import (
	"errors"
	"fmt"
)

// ErrNoRoom is what the error of CheckRoom wraps.
var ErrNoRoom = errors.New("no space left")

// reserveBytes is what a copy leaves free on a member's own file system, where a failed write ends the member.
const reserveBytes = 64 << 20

// CheckRoom returns an error unless a file of the given size fits into dir, and leaves a reserve if dataDir is on the
// same file system. Where the free space is unknown, the write itself has to tell.
func CheckRoom(dir string, size int64, dataDir string) error {
	need := size
	if sameFileSystem(dir, dataDir) {
		need += reserveBytes
	}
	if free, err := FreeBytes(dir); err == nil && free < need {
		return fmt.Errorf("%w in %s: %d bytes are free, and %d are needed", ErrNoRoom, dir, free, need)
	}
	return nil
}
