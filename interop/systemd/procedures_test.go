//go:build deployment

package systemd_test

import (
	"strings"

	"github.com/stretchr/testify/require"
)

// procedures takes one history through the manual. prepare sets up the machines before their members' first start.
func procedures(c *cluster, prepare func()) {
	c.install(c.members...)
	prepare()
	c.found()
	c.members[0].run("systemctl kill --signal=KILL latchkey")
	c.members[0].waitLog("latchkey", "Scheduled restart")
	c.check("killed")
	c.reboot("kill")
	c.check("crashed")

	c.replaceInPlace()
	saved := c.save()
	c.check("after-the-snapshot")
	c.restore(saved)
	c.onAll("test -f /var/lib/latchkey.old.*/member/snap/db")
	c.recoverMajority()

	saved = c.save()
	old := c.members
	c.onAll(c.restoreSteps().disable)
	c.useNewMachines()
	c.install(c.members...)
	prepare()
	c.restore(saved)
	c.reboot("stop")
	c.check("rebooted")
	for _, m := range old {
		require.Equal(c.t, "inactive", m.property("latchkey", "ActiveState"))
	}
}

// replaceSteps are the commands that replace the member c.
type replaceSteps struct {
	empty, replace, start string
}

func (c *cluster) replaceSteps() replaceSteps {
	blocks := c.blocks("operations", "A member lost its data", 3)
	return replaceSteps{empty: blocks[0], replace: blocks[1], start: blocks[2]}
}

func (c *cluster) replaceInPlace() {
	steps := c.replaceSteps()
	lost := c.members[2]
	lost.run(steps.empty)
	c.write(c.members[0], "without-c")
	c.join(lost, steps.replace)
	c.check("replaced")
}

// replacedMachine moves a member to a new machine, with another address.
func replacedMachine(c *cluster) {
	c.install(c.members...)
	c.found()
	c.members[2].run("systemctl stop latchkey")
	fresh := c.addMachines("c")[0]
	c.members[2] = fresh
	c.install(fresh)
	c.join(fresh, strings.TrimSpace(c.replaceSteps().replace)+" --peer-urls=http://"+fresh.address+":2380")
	c.check("replaced")
}

// join runs a `member replace` on a, and starts the member when the command says that it is waiting.
func (c *cluster) join(m *machine, replace string) {
	a := c.members[0]
	if strings.Contains(m.read(settingsFile), "https://") {
		replace = strings.ReplaceAll(replace, "http://", "https://")
	}
	a.run("rm -f replace.log")
	second := *a
	second.connect()
	finish := second.background(strings.TrimSpace(replace) + " --timeout=2m 2>&1 | tee replace.log")
	a.wait("cat replace.log; grep -q 'waiting for member' replace.log")
	m.run(c.replaceSteps().start)
	finish()
}

// recoverMajority builds the cluster again from a alone.
func (c *cluster) recoverMajority() {
	blocks := c.blocks("operations", "The majority is lost", 5)
	survivor := c.members[0]
	c.write(survivor, "before-the-loss")
	c.onAll(blocks[0])
	for _, block := range blocks[1:4] {
		c.follow(block, survivor)
	}
	survivor.requireUsualStart()
	c.write(survivor, "alone")

	others := c.members[1:]
	c.follow(c.replaceSteps().empty, others...)
	commands := strings.Split(strings.TrimSpace(blocks[4]), "\n")
	require.Len(c.t, commands, len(others))
	for i, m := range others {
		c.join(m, commands[i])
	}
	c.check("recovered")
}

// refusedForce forces a member beside a running majority. That start must not be retried.
func refusedForce(c *cluster) {
	c.install(c.members...)
	c.found()
	blocks := c.blocks("operations", "The majority is lost", 5)
	a := c.members[0]
	a.run(blocks[0])
	a.fails(blocks[2], "latchkey.service failed")
	a.waitLog("latchkey", "force-new-cluster is refused")
	require.Equal(c.t, "failed", a.property("latchkey", "ActiveState"))
	a.requireUsualStart()

	c.write(c.members[1], "without-a")
	c.reboot("kill")
	c.check("rebooted")
}

// requireUsualStart requires that nothing is left of a forced start.
func (m *machine) requireUsualStart() {
	m.t.Helper()
	require.NotContains(m.t, m.read(settingsFile), "FORCE_NEW_CLUSTER")
	require.NotContains(m.t, m.property("latchkey", "Environment"), "FORCE_NEW_CLUSTER")
	require.Equal(m.t, "on-failure", m.property("latchkey", "Restart"))
}
