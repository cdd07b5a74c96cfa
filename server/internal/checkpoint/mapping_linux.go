package checkpoint

import (
	"fmt"
	"os"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// unmap lets go of the pages of the file, size bytes, that are mapped into the
// process. They stay in the kernel's cache and come again when they are looked at:
// a save looks at a few, a compaction and opening at all, and they would count as
// the member's memory from then on. The caller holds Store.writing or a transaction,
// so the mapping stays where it is; who reads at the same time just maps pages again.
// Should the kernel refuse, nothing is lost.
func unmap(db *bolt.DB, size int64) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, db.Info().Data, uintptr(size), unix.MADV_DONTNEED)
}

// allowReadAhead withdraws bbolt's advice that the first size bytes of the mapping are read at random. With it, an
// uncached file takes a disk read for each 4 KiB, although a page has 16 KiB or more and compactions and watchers read
// in order. Should the kernel refuse, reads are only slower.
func allowReadAhead(db *bolt.DB, size int64) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, db.Info().Data, uintptr(size), unix.MADV_NORMAL)
}

// addressSpaceLeft returns the bytes that the process may still map, if it has a limit like that of ulimit -v.
func addressSpaceLeft() (left uint64, limited bool) {
	var limit unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_AS, &limit)
	if err != nil || limit.Cur == unix.RLIM_INFINITY {
		return 0, false
	}
	return limit.Cur - min(addressSpaceUsed(), limit.Cur), true
}

// addressSpaceUsed returns the bytes that the process has mapped, or 0 without /proc. Go's runtime alone maps over 1 GiB.
func addressSpaceUsed() uint64 {
	statm, _ := os.ReadFile("/proc/self/statm")
	var pages uint64
	_, _ = fmt.Sscan(string(statm), &pages)
	return pages * uint64(os.Getpagesize())
}
