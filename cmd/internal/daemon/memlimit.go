package daemon

import (
	"cmp"
	"io/fs"
	"log/slog"
	"math"
	"path"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/server"
)

// memoryShare is how much of what a container may have the runtime is told to use:
// the rest is for the pages of files, the stacks of threads and the kernel's own.
const memoryShare = 0.9

const (
	// defaultResponseBytes is the default of response-memory-bytes.
	defaultResponseBytes = 1 << 30
	// baseMemoryMiB is what a member needs besides its data and its clients' calls.
	baseMemoryMiB = 128
)

// neededMemoryMiB is the most that a member holds with these settings. Data without a quota is left out.
func neededMemoryMiB(c server.Config) int64 {
	quota, _ := c.SpaceLimits()
	quotaMiB := max(quota, 0) >> 20
	responseMiB := cmp.Or(c.Limits.ResponseBytes, defaultResponseBytes) >> 20
	return quotaMiB*3/2 + 3*responseMiB + baseMemoryMiB
}

// warnOfMemory warns if the member can reach the container's limit before its own. The kernel then kills it without a
// line in its log, and the other members too, since they hold the same data.
func warnOfMemory(log *slog.Logger, c server.Config, limit int64) {
	needed := neededMemoryMiB(c)
	if limit == math.MaxInt64 || limit>>20 >= needed {
		return
	}
	log.Warn("the memory limit is below what the settings allow, so the member can be killed or throttled before it refuses writes: "+
		"raise the limit, or lower quota-backend-bytes and response-memory-bytes", "limit-mib", limit>>20, "needed-mib", needed)
}

// containerLimit returns the bytes of memory that the process's control groups allow
// it, of both of their versions, by what root (the root directory) says; MaxInt64
// when there is no bound, or none that can be read.
func containerLimit(root fs.FS) int64 {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return math.MaxInt64
	}
	least := int64(math.MaxInt64)
	for line := range strings.Lines(string(groups)) {
		// "0::/a/b" is of version 2, "9:memory:/a/b" of version 1.
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) != 3 {
			continue
		}
		base := "sys/fs/cgroup"
		files := []string{"memory.max", "memory.high"} // above the second, the kernel throttles the group
		switch {
		case fields[0] == "0" && fields[1] == "":
		case strings.Contains(","+fields[1]+",", ",memory,"):
			base = "sys/fs/cgroup/memory"
			files = []string{"memory.limit_in_bytes"}
		default:
			continue
		}
		// A group has no more than those above it. In a container the path may be the
		// host's, which is not to be seen there; its own root is.
		for dir := path.Clean("/" + fields[2]); ; dir = path.Dir(dir) {
			for _, file := range files {
				least = min(least, readLimit(root, path.Join(base, dir, file)))
			}
			if dir == "/" {
				break
			}
		}
	}
	return least
}

// readLimit returns the number in a file; MaxInt64 when it has none.
func readLimit(root fs.FS, name string) int64 {
	data, err := fs.ReadFile(root, name)
	if err != nil {
		return math.MaxInt64
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	if err != nil || n <= 0 { // "max"
		return math.MaxInt64
	}
	return n
}
