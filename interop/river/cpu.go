package main

import (
	"os"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// cpuTimes is the CPU time of each kind of process.
type cpuTimes struct{ clients, servers time.Duration }

// perJob returns what was used since an earlier reading, for each of so many jobs.
func (c cpuTimes) perJob(earlier cpuTimes, jobs int) cpuTimes {
	n := time.Duration(jobs)
	return cpuTimes{clients: (c.clients - earlier.clients) / n, servers: (c.servers - earlier.servers) / n}
}

// readCPU returns the CPU time that the running processes have used. PostgreSQL's connections outlast a trial.
func (t *trial) readCPU() (used cpuTimes, err error) {
	used.clients, err = harness.ProcessCPU(os.Getpid())
	if err != nil {
		return used, err
	}
	member, err := t.system.memberCPU()
	if err != nil {
		return used, err
	}
	postgres, err := harness.TreeCPU(t.postgresPID)
	used.servers = member + postgres
	return used, err
}
