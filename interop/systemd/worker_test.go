//go:build deployment

package systemd_test

import (
	"fmt"
	"strings"

	"github.com/stretchr/testify/require"
)

const workerUnit = "mail-worker"

// worker runs the worker's unit with testdata/send-mail. Whatever interrupts a job, it ends exactly once.
func worker(c *cluster) {
	const heading = "Run a worker under systemd"
	c.install(c.members...)
	c.found()
	m := c.members[0]
	section := c.section("commands", heading)
	m.container.Write(c.t, c.inline(section, "/etc/systemd/"), c.adapt(section.Blocks("ini")[0]))
	m.run(c.blocks("commands", heading, 1)[0])

	m.beginJob("plain")
	m.finishJob("plain", 1)

	m.beginJob("drained")
	m.run("systemctl stop --no-block " + workerUnit)
	m.waitLog(workerUnit, "Stopping")
	m.finishJob("drained", 1)
	m.stopAndStartWorker()

	m.beginJob("outlasts-the-drain")
	m.stopAndStartWorker()
	m.finishJob("outlasts-the-drain", 2)

	commandIsGone := m.beginJob("killed")
	m.run("kill -KILL " + m.property(workerUnit, "MainPID"))
	m.wait(commandIsGone)
	m.finishJob("killed", 2)

	commandIsGone = m.beginJob("outage")
	c.onAll("systemctl stop latchkey")
	m.wait(commandIsGone)
	c.onAll("systemctl start latchkey")
	m.finishJob("outage", 2)

	c.reboot("stop")
	c.check("rebooted")
	m.beginJob("rebooted")
	m.finishJob("rebooted", 1)

	sent := []string{"plain", "drained", "outlasts-the-drain", "killed", "outage", "rebooted"}
	require.Equal(c.t, sent, strings.Fields(m.read("sent")))
	require.Empty(c.t, m.run("latchkey queue dead mail --timeout=1m"))
}

// beginJob pushes a job, and waits until its command runs. It returns a script that passes once that process has ended.
func (m *machine) beginJob(job string) string {
	m.t.Helper()
	m.run("touch hold; latchkey queue push mail --attempts=1 --timeout=1m " + job)
	m.wait("grep -x " + job + " started")
	return "test ! -e /proc/" + m.run("cat command.pid")
}

// finishJob lets the job end, waits until the queue is empty, and checks how often the job has started.
func (m *machine) finishJob(job string, starts int) {
	m.t.Helper()
	m.run("rm hold")
	m.wait(`jobs=$(latchkey queue list mail); echo "$jobs"; test -z "$jobs"`)
	require.Equal(m.t, fmt.Sprint(starts), m.run("grep -cx "+job+" started"), "starts of the job %q", job)
}

// stopAndStartWorker requires that systemd counts the stop as clean.
func (m *machine) stopAndStartWorker() {
	m.t.Helper()
	m.run("systemctl stop " + workerUnit)
	require.Equal(m.t, "success", m.property(workerUnit, "Result"))
	m.run("systemctl start " + workerUnit)
}
