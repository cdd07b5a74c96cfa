//go:build unix

package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// TryLock locks f until it is closed or the process ends. It returns ErrLocked if a conflicting lock is held.
func TryLock(f *os.File, exclusive bool) error {
	how := unix.LOCK_SH
	if exclusive {
		how = unix.LOCK_EX
	}
	err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock must precede closing a locked file. Closing alone leaves the lock with a child process that has been forked and
// has not yet executed its program.
func Unlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }

// CloseLocked releases the lock of f and closes it.
func CloseLocked(f *os.File) error {
	err := Unlock(f)
	return errors.Join(err, f.Close())
}

// FreeBytes returns the space that this user may still fill on the file system of dir.
func FreeBytes(dir string) (int64, error) {
	var stat unix.Statfs_t
	err := unix.Statfs(dir, &stat)
	return int64(stat.Bavail) * int64(stat.Bsize), err //nolint:unconvert // the types differ between systems
}

func sameFileSystem(a, b string) bool {
	var x, y unix.Stat_t
	return unix.Stat(a, &x) == nil && unix.Stat(b, &y) == nil && x.Dev == y.Dev
}

// CheckAccess returns an error unless this user may read and write path.
func CheckAccess(path string) error { return unix.Access(path, unix.R_OK|unix.W_OK) }

// OpenFilesLimit returns how many files the process may have open, and whether there is a limit.
func OpenFilesLimit() (uint64, bool) {
	var limit unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit)
	return uint64(limit.Cur), err == nil //nolint:unconvert // the type differs between systems
}

func openFile(name string, create bool) (*os.File, error) {
	if create {
		return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, filePerm)
	}
	return os.OpenFile(name, os.O_RDWR, 0)
}

func openDir(dir string) (*os.File, error) { return os.Open(dir) }
