package checkpoint

import (
	"math/bits"
	"runtime"
)

// A write transaction that outgrows bbolt's mapping waits until no read transaction is left, and keeps new ones from
// starting. A hash or a snapshot is such a transaction, so the mapping is far larger than the file is expected to become.
const (
	// mapPerQuota allows for a file of four times its data: snapshots are spilled once the file fills half the mapping.
	mapPerQuota = 8
	mapBytesMin = 16 << 30
	// mapBytesMax lets the two files of an Install fit into 39 bits of address space, which some ARM systems have.
	mapBytesMax = 128 << 30
)

// mapBytes returns the size of the first mapping for a quota, which is negative if there is none. It costs address
// space only, except on Windows: there bbolt extends the file to the size of the mapping, so that has to grow with the data.
func mapBytes(quotaBytes int64) int {
	left, limited := addressSpaceLeft()
	switch {
	case runtime.GOOS == "windows":
		return 0
	case limited: // the heap and the second file of an Install need room too
		return int(roundDownMapping(min(left/4, mapBytesMin)))
	case quotaBytes < 0 || quotaBytes > mapBytesMax/mapPerQuota:
		return mapBytesMax
	default:
		return int(max(mapPerQuota*quotaBytes, mapBytesMin))
	}
}

// roundDownMapping returns a size that bbolt does not round up: a power of two, or a multiple of 1 GiB.
func roundDownMapping(size uint64) uint64 {
	const step = 1 << 30
	if size >= step {
		return size - size%step
	}
	return (1 << bits.Len64(size)) / 2
}
