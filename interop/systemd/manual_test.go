//go:build deployment

package systemd_test

import (
	"path/filepath"
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

const (
	deployHeading  = "Three machines with systemd"
	restoreHeading = "Restore a snapshot"
)

var (
	// exampleMembers says which member each name and address in the manual stands for.
	exampleMembers = map[string]int{
		"etcd-0-8": 0, "172.16.0.8": 0, "10.0.0.1": 0,
		"etcd-0-14": 1, "172.16.0.14": 1, "10.0.0.2": 1,
		"etcd-0-17": 2, "172.16.0.17": 2, "10.0.0.3": 2,
	}
	nameOrAddress = regexp.MustCompile(`etcd-0-\d+|\d+\.\d+\.\d+\.\d+`)
	fstabEntry    = regexp.MustCompile(`LABEL=(\w+) (\S+) ext4 (\S+) 0 2`)
)

func (c *cluster) section(page, heading string) *manual.Section {
	c.t.Helper()
	return manual.Read(c.t, filepath.Join(checkout, "docs", page+".md")).Find(c.t, heading)
}

// blocks returns a section's commands for this cluster. Their count is checked, so that no new one is left out.
func (c *cluster) blocks(page, heading string, count int) []string {
	c.t.Helper()
	blocks := c.section(page, heading).Blocks("sh")
	require.Len(c.t, blocks, count, heading)
	for i, block := range blocks {
		blocks[i] = c.adapt(block)
	}
	return blocks
}

// inline returns the command in a section's prose that starts with prefix.
func (c *cluster) inline(section *manual.Section, prefix string) string {
	c.t.Helper()
	_, rest, found := strings.Cut(section.Text, "`"+prefix)
	require.True(c.t, found, "%q in %q", prefix, section.Heading)
	rest, _, _ = strings.Cut(rest, "`")
	return prefix + rest
}

// adapt puts this cluster's names, addresses and disks in place of the manual's.
func (c *cluster) adapt(text string) string {
	text = strings.ReplaceAll(text, "make build\n", "")
	text = fstabEntry.ReplaceAllString(text, "/disks/$1 $2 none bind,$3,x-systemd.requires=disk@$1.service")
	return nameOrAddress.ReplaceAllStringFunc(text, func(example string) string {
		if example == "127.0.0.1" {
			return example
		}
		require.Contains(c.t, exampleMembers, example)
		m := c.members[exampleMembers[example]]
		if strings.HasPrefix(example, "etcd") {
			return m.name
		}
		return m.address
	})
}

// own adapts an example that is about the first member alone to this machine.
func (m *machine) own(text string) string {
	return strings.NewReplacer("etcd-0-8", m.name, "172.16.0.8", m.address).Replace(text)
}

// inSource makes commands run in a release's source tree.
func inSource(r release.Release, commands string) string {
	return "cd /usr/src/" + r.Version + "\n" + commands
}

// install follows the deployment up to the start.
func (c *cluster) install(machines ...*machine) {
	c.t.Helper()
	c.follow(inSource(release.Current, c.blocks("deploy", deployHeading, 2)[0]), machines...)
	c.configure(machines...)
}

// configure sets the names and URLs in the shipped settings.
func (c *cluster) configure(machines ...*machine) {
	c.t.Helper()
	for _, m := range machines {
		m.edit(settingsFile, func(shipped string) string {
			var settings strings.Builder
			for line := range strings.Lines(shipped) {
				if strings.HasPrefix(line, "ETCD_INITIAL_CLUSTER=") {
					settings.WriteString(c.adapt(line))
				} else {
					settings.WriteString(m.own(line))
				}
			}
			return settings.String()
		})
	}
}

// found starts the installed members for the first time.
func (c *cluster) found() {
	c.t.Helper()
	c.onAll(c.blocks("deploy", deployHeading, 2)[1])
	c.check("founded")
}

// restoreSteps are the commands of a restore.
type restoreSteps struct {
	stop, restore, disable, start string
}

func (c *cluster) restoreSteps() restoreSteps {
	c.t.Helper()
	blocks := c.blocks("operations", restoreHeading, 3)
	return restoreSteps{
		stop:    c.inline(c.section("operations", restoreHeading), "systemctl stop"),
		restore: blocks[0],
		disable: blocks[1],
		start:   blocks[2],
	}
}

func (c *cluster) restore(s snapshot) {
	c.t.Helper()
	steps := c.restoreSteps()
	c.onAll(steps.stop)
	c.distribute(s)
	c.onAll(steps.restore)
	c.onAll(steps.start)
	c.check("restored")
}
