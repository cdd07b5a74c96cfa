package disk

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/windows"
)

// TryLock locks f until it is closed or the process ends. It returns ErrLocked if a conflicting lock is held. Windows
// enforces locks on reads, so the locked byte lies beyond any content; it is the one that bbolt locks.
func TryLock(f *os.File, exclusive bool) error {
	flags := uint32(windows.LOCKFILE_FAIL_IMMEDIATELY)
	if exclusive {
		flags |= windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	at := &windows.Overlapped{Offset: math.MaxUint32, OffsetHigh: math.MaxUint32}
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, at)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return ErrLocked
	}
	return err
}

// Unlock must precede closing a locked file. It has nothing to do here, where no child process inherits the file.
func Unlock(*os.File) error { return nil }

// CloseLocked releases the lock of f and closes it.
func CloseLocked(f *os.File) error { return f.Close() }

// FreeBytes returns the space that this user may still fill on the volume of dir.
func FreeBytes(dir string) (int64, error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	var free uint64
	err = windows.GetDiskFreeSpaceEx(name, &free, nil, nil)
	return int64(free), err
}

func sameFileSystem(a, b string) bool {
	a, errA := filepath.Abs(a)
	b, errB := filepath.Abs(b)
	return errA == nil && errB == nil && strings.EqualFold(filepath.VolumeName(a), filepath.VolumeName(b))
}

// CheckAccess returns an error unless this user may read and write path.
func CheckAccess(path string) error {
	f, err := openShared(path, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
	if err != nil {
		return err
	}
	return f.Close()
}

// OpenFilesLimit reports that there is no limit of open files.
func OpenFilesLimit() (uint64, bool) { return 0, false }

func openFile(name string, create bool) (*os.File, error) {
	if create {
		return openShared(name, windows.CREATE_ALWAYS, windows.FILE_ATTRIBUTE_NORMAL)
	}
	return openShared(name, windows.OPEN_EXISTING, windows.FILE_ATTRIBUTE_NORMAL)
}

// openDir opens dir for writing, which FlushFileBuffers requires.
func openDir(dir string) (*os.File, error) {
	return openShared(dir, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
}

// openShared differs from os.OpenFile in that the file can be renamed while it is open, as WAL segments are.
func openShared(path string, disposition, flags uint32) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	h, err := windows.CreateFile(name, windows.GENERIC_READ|windows.GENERIC_WRITE, share, nil, disposition, flags, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(h), path), nil
}
