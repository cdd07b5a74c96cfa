//go:build deployment

package systemd_test

import (
	"regexp"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

var (
	editorLine      = regexp.MustCompile(`\$EDITOR.*`)
	credentialLine  = regexp.MustCompile(`#LoadCredential=(.*):(.*)`)
	indentedRestore = regexp.MustCompile(`(?s)latchkey snapshot restore .*?\n\n`)
	restoredDir     = regexp.MustCompile(`--data-dir=(/\S+)`)
)

func earlier(version string) release.Release {
	return release.Earlier[slices.IndexFunc(release.Earlier, func(r release.Release) bool { return r.Version == version })]
}

// oldSection finds a heading in a release's pages on deployment and recovery. Up to 0.5.0, operations.md has both.
func (c *cluster) oldSection(r release.Release, heading string) *manual.Section {
	c.t.Helper()
	pages := onHost(c.t, checkout, "git", "grep", "-h", "--no-line-number", "^", r.Commit, "--", "docs/deploy.md", "docs/operations.md")
	return manual.Parse(pages).Find(c.t, heading)
}

// oldInstallCommands returns a release's commands for an installation by hand. If its manual installs a package, they
// are in the first lines of its unit.
func (c *cluster) oldInstallCommands(r release.Release) string {
	heading := deployHeading
	if r.Version == "0.1.0" {
		heading = "One member"
	}
	commands := strings.Join(c.oldSection(r, heading).Blocks("sh"), "")
	if !strings.Contains(commands, "dpkg --install") {
		return commands
	}
	lines := onHost(c.t, checkout, "git", "grep", "-h", "--no-line-number", "^#   ", r.Commit, "--", "deploy/systemd/latchkey.service")
	return strings.ReplaceAll("\n"+lines, "\n#   ", "\n")
}

// installOld installs a release by hand, up to the start, and returns the remaining commands.
func (c *cluster) installOld(r release.Release) (start string) {
	commands := c.adapt(editorLine.ReplaceAllString(c.oldInstallCommands(r), ""))
	install, rest, found := strings.Cut(commands, "systemctl")
	require.True(c.t, found, commands)
	c.onAll(inSource(r, install))
	c.configure(c.members...)
	return "systemctl" + rest
}

// update moves a machine to the current package, unless it has been moved.
func (c *cluster) update(m *machine) {
	m.run(debSteps(c).upgrade)
	m.run("test -e " + unitFile + " || exit 0\n" + c.blocks("deploy", moveHeading, 2)[0])
	m.run("test " + m.property("latchkey", "FragmentPath") + " -ef " + packageUnit)
}

// upgrade updates and restarts one member of the last release at a time. It stops the members of an older release together.
func (c *cluster) upgrade(from release.Release) {
	if from != release.Earlier[len(release.Earlier)-1] {
		c.onAll("systemctl stop latchkey")
		for _, m := range c.members {
			c.update(m)
		}
		c.onAll("systemctl start latchkey")
		c.check("upgraded")
		return
	}
	for _, m := range c.members {
		c.update(m)
		m.run("systemctl restart latchkey")
		c.check("upgraded-" + m.name)
	}
}

// deployedBy upgrades a release's deployment. TLS and backups are enabled in the unit itself, as its comments said.
func deployedBy(c *cluster, r release.Release) {
	start := c.installOld(r)
	c.configureTLS()
	unit := c.members[0].read(unitFile)
	credential := credentialLine.FindStringSubmatch(unit)
	require.NotNil(c.t, credential, unit)
	hasBackups := strings.Contains(unit, "#StateDirectory=")
	for _, m := range c.members {
		m.run("install -m 0600 member.key " + credential[2])
		m.replace(unitFile, "#LoadCredential=", "LoadCredential=")
		m.replace(settingsFile, "/etc/latchkey/member.key", "/run/credentials/latchkey.service/"+credential[1])
		if hasBackups {
			m.replace(unitFile, "#StateDirectory=", "StateDirectory=")
			m.replace(settingsFile, "#LATCHKEY_BACKUP_DIR=", "LATCHKEY_BACKUP_DIR=")
		}
	}
	c.onAll(start)
	c.check("founded")
	c.upgrade(r)

	c.onAll("rm -f /var/lib/latchkey-backups/*.db")
	c.reboot("stop")
	c.check("rebooted")
	if hasBackups {
		c.members[0].wait("ls /var/lib/latchkey-backups/*.db")
	}
}

// restoredBy upgrades members that a release's manual has restored, and then follows the current manual on them.
// a is restored in place. b and c are restored on new machines, where the restore creates a real directory instead of
// systemd's link. b first starts with the old unit, and c with the new one.
func restoredBy(c *cluster, r release.Release) {
	c.onAll(c.installOld(r))
	c.check("founded")
	saved := c.save()
	c.check("after-the-snapshot")
	c.onAll(c.restoreSteps().disable)
	copy(c.members[1:], c.addMachines("b", "c"))
	start := c.installOld(r)
	c.distribute(saved)
	for _, m := range c.members {
		c.restoreOld(r, m)
	}
	c.members[2].run("test ! -L /var/lib/latchkey")
	c.update(c.members[2])
	c.onAll(start)
	c.check("restored-by-the-old-manual")
	c.upgrade(r)

	c.replaceInPlace()
	saved = c.save()
	c.check("after-the-snapshot")
	c.restore(saved)
}

// restoreOld follows a release's restore up to the start.
func (c *cluster) restoreOld(r release.Release, m *machine) {
	commands := strings.NewReplacer(
		"--name=a", "--name="+m.name,
		"peer-urls=http://"+c.members[0].address+":", "peer-urls=http://"+m.address+":",
	).Replace(c.adapt(c.oldRestoreCommands(r)))
	m.run(commands)
	if dir := restoredDir.FindStringSubmatch(commands); dir != nil {
		m.replace(settingsFile, `"/var/lib/latchkey"`, dir[1])
	}
}

// staticUser is what the unit's comment asks for a data directory elsewhere, such as that of 0.1.0's restore.
const staticUser = `
systemd-sysusers --inline 'u latchkey'
chown -R latchkey: /var/lib/latchkey-new
mkdir /etc/systemd/system/latchkey.service.d
printf '%s\n' '[Service]' DynamicUser=no User=latchkey Group=latchkey ReadWritePaths=/var/lib/latchkey-new \
  > /etc/systemd/system/latchkey.service.d/user.conf
`

func (c *cluster) oldRestoreCommands(r release.Release) string {
	switch r.Version {
	case "0.1.0":
		return indentedRestore.FindString(c.oldSection(r, "Disaster recovery").Text) + staticUser
	case "0.2.0", "0.3.0":
		section := c.oldSection(r, restoreHeading)
		return section.Blocks("sh")[0] + c.inline(section, "chown")
	default:
		return c.oldSection(r, restoreHeading).Blocks("sh")[0]
	}
}

// addOldDataDisks follows the manual of 0.5.0, which created no link.
func (c *cluster) addOldDataDisks() {
	c.onAll(c.inline(c.oldSection(earlier("0.5.0"), deployHeading), "install -d"))
	c.onAll(c.adapt("echo 'LABEL=latchkey " + dataMount + " ext4 nofail 0 2' >> /etc/fstab"))
	c.onAll("systemctl daemon-reload; mount " + dataMount)
}

// oldDisksInUse upgrades members that run on disks of 0.5.0. They then wait for those, and can be restored.
func oldDisksInUse(c *cluster) {
	start := c.installOld(earlier("0.5.0"))
	c.addOldDataDisks()
	c.onAll(start)
	c.check("founded")
	saved := c.save()
	c.upgrade(earlier("0.5.0"))
	c.rebootWithLateDisk("latchkey")
	c.restore(saved)
	c.onAll(dataIsOnDisk)
}

// oldDisksOnNewMachines restores onto disks of 0.5.0 that no member has used. On a, that release's restore has missed
// the disk before. On b, the disk is not mounted at first.
func oldDisksOnNewMachines(c *cluster) {
	r := earlier("0.5.0")
	steps := c.restoreSteps()
	c.onAll(c.installOld(r))
	c.check("founded")
	saved := c.save()
	c.onAll(steps.disable)
	c.useNewMachines()
	c.installOld(r)
	c.addOldDataDisks()
	c.distribute(saved)
	a := c.members[0]
	c.restoreOld(r, a)
	for _, m := range c.members {
		c.update(m)
	}

	a.fails(steps.start, "failed")
	a.waitLog("latchkey", "238/STATE_DIRECTORY")
	a.run(steps.stop)
	a.fails(steps.restore, "move away")
	a.run("mv /var/lib/latchkey missed")

	b := c.members[1]
	b.run("umount " + dataMount)
	b.fails(steps.restore, dataMount+" is not mounted")
	b.run("mount " + dataMount)

	c.restore(saved)
	c.onAll(dataIsOnDisk)
}
