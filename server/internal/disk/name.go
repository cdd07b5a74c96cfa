package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// ErrGone means that a file which is in use no longer has its name, so that the next start would not find it.
var ErrGone = errors.New("was deleted, moved or replaced")

// Gone returns ErrGone for the file that had this name.
func Gone(name string) error { return fmt.Errorf("%s %w", name, ErrGone) }

// IsMissing reports whether err says that a path leads to nothing, and not just that it could not be followed.
func IsMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// CheckName returns an error that wraps ErrGone if name does not lead to the open file f. Any other error says that this
// is not known. An open file keeps its identity, which no other file can have meanwhile.
func CheckName(f *os.File, name string) error {
	named, err := os.Stat(name)
	if IsMissing(err) {
		return Gone(name)
	}
	if err != nil {
		return err
	}
	open, err := f.Stat()
	if err != nil {
		return err
	}
	if !os.SameFile(open, named) {
		return Gone(name)
	}
	return nil
}
