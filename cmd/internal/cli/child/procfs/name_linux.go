package procfs

import (
	"os"
	"strconv"
)

// nameBytesMax is how much of a process's name the kernel keeps.
const nameBytesMax = 15

// SetName sets the name of this process, as in proc_pid_comm(5). Without /proc, it does nothing.
func SetName(name string) {
	_ = os.WriteFile("/proc/self/comm", []byte(name), 0) // after a failure, the process keeps the name of its file
}

// HasName reports whether a process has the name that SetName would give it.
func HasName(pid int, name string) bool {
	kept := name[:min(len(name), nameBytesMax)]
	actual, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/comm") // a process that has ended has no name
	return string(actual) == kept+"\n"
}
