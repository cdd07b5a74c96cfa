//go:build deployment

package systemd_test

import (
	"slices"

	"github.com/stretchr/testify/require"
)

const (
	dataMount    = "/var/lib/private/latchkey"
	dataIsOnDisk = "test /var/lib/latchkey/member -ef /disks/latchkey/member"
)

func (c *cluster) addDataDisks() {
	c.t.Helper()
	c.onAll(c.blocks("deploy", "A data disk", 1)[0])
}

// rebootWithLateDisk requires that no member starts before its disk of that label is there.
func (c *cluster) rebootWithLateDisk(label string) {
	c.t.Helper()
	c.onAll("touch /disks/" + label + ".late")
	c.reboot("stop")
	for _, m := range c.members {
		require.Contains(c.t, m.run("systemctl list-jobs latchkey.service"), "waiting", "%s did not wait for its disk", m.name)
	}
	c.onAll("rm /disks/" + label + ".late")
	c.check("late-disks")
}

// lateDataDisks reboots all machines with disks that come late, and with disks that do not come.
func lateDataDisks(c *cluster) {
	c.install(c.members...)
	c.addDataDisks()
	c.found()
	c.onAll(dataIsOnDisk)
	c.rebootWithLateDisk("latchkey")

	start := c.inline(c.section("deploy", "A data disk"), "systemctl start")
	c.onAll("touch /disks/latchkey.missing")
	c.reboot("stop")
	for _, m := range c.members {
		m.waitLog("latchkey", "Dependency failed")
		m.fails(start, "dependency")
		require.Empty(c.t, m.run("ls -A "+dataMount))
	}
	c.onAll("rm /disks/latchkey.missing")
	c.onAll(start)
	c.check("disks-returned")
}

// backups restores from the backup disk, and reboots with that disk late and missing.
func backups(c *cluster) {
	c.install(c.members...)
	c.found()
	saved := snapshot{keys: slices.Clone(c.keys)}
	for _, m := range c.members {
		for _, block := range c.blocks("operations", "Back up under systemd", 2) {
			m.run(block)
		}
		m.wait("ls /disks/backups/*.db")
	}
	saved.content = c.members[0].run("base64 /disks/backups/*.db")
	c.rebootWithLateDisk("backups")
	c.restore(saved)

	c.onAll("touch /disks/backups.missing")
	c.reboot("stop")
	c.check("no-backup-disks")
	c.members[0].wait("! mountpoint /var/lib/private/latchkey-backups && ls /var/lib/latchkey-backups/*.db")
}

// refusedRestores makes an operator's mistakes. Each fails with its reason, and the old members stay.
func refusedRestores(c *cluster) {
	c.install(c.members...)
	c.addDataDisks()
	c.found()
	saved := c.save()
	c.check("after-the-snapshot")
	steps := c.restoreSteps()
	a := c.members[0]
	a.fails(steps.restore, "is in use")

	c.onAll(steps.stop)
	a.run("umount " + dataMount)
	a.fails(steps.restore, dataMount+" is not mounted")
	require.Empty(c.t, a.run("ls -A "+dataMount))
	a.run("mount " + dataMount)

	a.run("truncate --size=-100 backup.db")
	a.fails(steps.restore, "backup.db")
	a.run("test -d /var/lib/latchkey/restoring.*")
	c.onAll(steps.start)
	c.check("not-restored")

	c.restore(saved)
	c.onAll(dataIsOnDisk)
	require.NotContains(c.t, a.run("ls /var/lib/latchkey/"), "restoring")
}
