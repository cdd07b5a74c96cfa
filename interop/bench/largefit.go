package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

// resources are amounts in bytes.
type resources struct {
	memory int64
	disk   int64
}

// neededFor estimates what a cluster of either kind needs for size bytes of values. A member has them in its heap or
// in the page cache, with half as much again as headroom. Its disk holds the file, a copy of it, and the log.
func neededFor(size int64, members int) resources {
	return resources{
		memory: int64(members) * (size*3/2 + 512*mib),
		disk:   int64(members) * (size*5/2 + gib),
	}
}

// checkFit refuses a size that needs more than is free.
func checkFit(size int64, members int, free resources) error {
	needed := neededFor(size, members)
	if needed.memory <= free.memory && needed.disk <= free.disk {
		return nil
	}
	return fmt.Errorf("-size %d with -members %d does not fit: it needs %d MiB of memory (%d are free) and %d MiB of disk (%d are free)",
		size/mib, members, needed.memory/mib, free.memory/mib, needed.disk/mib, free.disk/mib)
}

// freeResources measures this machine, and the file system on which members keep their data.
func freeResources() (resources, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(os.TempDir(), &disk); err != nil {
		return resources{}, fmt.Errorf("free space of %s: %w", os.TempDir(), err)
	}
	memory, err := freeMemory(os.DirFS("/"))
	return resources{memory: memory, disk: int64(disk.Bavail) * disk.Bsize}, err
}

// freeMemory returns the least of what the machine and the control groups of this process have left. The page cache
// counts as free. root is the root directory.
func freeMemory(root fs.FS) (int64, error) {
	kib, err := readNumber(root, "proc/meminfo", "MemAvailable:")
	if err != nil {
		return 0, fmt.Errorf("free memory: %w", err)
	}
	free := kib << 10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // absent on a kernel without control groups
	for line := range strings.Lines(string(groups)) {
		// "0::/a/b" is of version 2, "9:memory:/a/b" of version 1.
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		switch {
		case controllers == "":
			free = cgroupV2.bound(root, group, free)
		case slices.Contains(strings.Split(controllers, ","), "memory"):
			free = cgroupV1.bound(root, group, free)
		}
	}
	return free, nil
}

// cgroupLayout says where a version of control groups accounts for memory.
type cgroupLayout struct {
	mount     string
	limitFile string
	usedLabel string // of anonymous memory, in memory.stat
}

var (
	cgroupV1 = cgroupLayout{mount: "sys/fs/cgroup/memory", limitFile: "memory.limit_in_bytes", usedLabel: "total_rss "}
	cgroupV2 = cgroupLayout{mount: "sys/fs/cgroup", limitFile: "memory.max", usedLabel: "anon "}
)

// bound lowers free to what a group and its ancestors have left.
func (c cgroupLayout) bound(root fs.FS, group string, free int64) int64 {
	for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
		if limit, err := readNumber(root, path.Join(c.mount, dir, c.limitFile), ""); err == nil {
			used, _ := readNumber(root, path.Join(c.mount, dir, "memory.stat"), c.usedLabel) // the limit holds without it
			free = min(free, limit-used)
		}
		if dir == "/" {
			return free
		}
	}
}

// readNumber returns the number in the first line of a file that begins with label.
func readNumber(root fs.FS, name, label string) (int64, error) {
	data, err := fs.ReadFile(root, name)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(data)) {
		if rest, found := strings.CutPrefix(line, label); found {
			number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			return strconv.ParseInt(number, 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no %q", name, label)
}
