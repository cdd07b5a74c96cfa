package testrun

import (
	"os"
	"syscall"
)

const (
	memoryDir      = "/dev/shm"
	memoryBytesMin = 2 << 30
)

// TempInMemory puts temporary files on a tmpfs, where a sync costs nothing. It is for the TestMain of a package that
// starts many members. It does nothing if LATCHKEY_TEST_FULL or TMPDIR is set, or if the tmpfs is small or forbids
// programs, as in a container.
func TempInMemory() {
	if AtLeast(Full) || os.Getenv("TMPDIR") != "" {
		return
	}
	var fs syscall.Statfs_t
	if err := syscall.Statfs(memoryDir, &fs); err != nil {
		return
	}
	if fs.Flags&(syscall.MS_NOEXEC|syscall.MS_RDONLY) != 0 || fs.Bavail*uint64(fs.Bsize) < memoryBytesMin {
		return
	}
	if err := os.Setenv("TMPDIR", memoryDir); err != nil {
		panic(err) // the name and the value are valid
	}
}
