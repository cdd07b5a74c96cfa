//go:build deployment

package systemd_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

// cluster has the machines of a scenario, and the writes that their members must hold.
type cluster struct {
	t        *testing.T
	image    machineImage
	network  string
	machines []*machine // all, in the order of their creation
	members  []*machine // those that run a, b and c now
	keys     []string   // acknowledged, in order
}

// snapshot is the content of a snapshot file, and the keys in it.
type snapshot struct {
	content string // in base64
	keys    []string
}

func newCluster(t *testing.T, image machineImage) *cluster {
	c := &cluster{t: t, image: image, network: docker.Network(t)}
	c.useNewMachines()
	return c
}

func (c *cluster) useNewMachines() {
	c.members = c.addMachines("a", "b", "c")
}

func (c *cluster) addMachines(names ...string) []*machine {
	var added []*machine
	for _, name := range names {
		added = append(added, newMachine(c.t, c.image, c.network, name))
	}
	for _, m := range added {
		m.connect()
	}
	c.machines = append(c.machines, added...)
	return added
}

// onAll follows the commands on the machines of all members.
func (c *cluster) onAll(commands string) {
	c.t.Helper()
	c.follow(commands, c.members...)
}

// follow runs commands on the machines at the same time. It repeats a final health check until that passes.
func (c *cluster) follow(commands string, machines ...*machine) {
	c.t.Helper()
	const health = "latchkey health"
	commands, flags, hasCheck := strings.Cut(commands, health)
	var running []func()
	for _, m := range machines {
		running = append(running, m.background(commands))
	}
	for _, finish := range running {
		finish()
	}
	if hasCheck {
		machines[0].wait(health + flags)
	}
}

// reboot ends all machines with the docker command "stop" or "kill", and then boots them. It returns when nothing but
// a disk can hold up a member's start.
func (c *cluster) reboot(how string) {
	c.t.Helper()
	args := []string{how}
	for _, m := range c.machines {
		args = append(args, string(m.container))
	}
	docker.Run(c.t, args...)
	for _, m := range c.machines {
		docker.Run(c.t, "start", string(m.container))
		require.Equal(c.t, m.address, m.container.Address(c.t), "the engine must assign addresses in order")
	}
	for _, m := range c.machines {
		m.connect()
	}
	for _, m := range c.members {
		m.wait("systemctl is-active network-online.target")
	}
}

// check requires three healthy voters that hold exactly the acknowledged writes. It then adds a write.
func (c *cluster) check(step string) {
	c.t.Helper()
	c.members[0].wait("latchkey health --cluster")
	for _, m := range c.members {
		keys := m.wait("systemctl is-active --quiet latchkey && latchkey get step/ --prefix --keys-only")
		require.ElementsMatch(c.t, c.keys, strings.Fields(keys), "the keys of %s after the step %q", m.name, step)
	}
	writer := c.members[len(c.keys)%len(c.members)]
	list := writer.run("latchkey member list --output=json --timeout=1m")
	require.Equal(c.t, len(c.members), strings.Count(list, `"name"`), list)
	require.NotRegexp(c.t, `(?i)learner":\s*true`, list)
	c.write(writer, step)
}

func (c *cluster) write(m *machine, step string) {
	c.t.Helper()
	key := fmt.Sprintf("step/%02d-%s", len(c.keys), step)
	m.wait("latchkey put " + key + " value")
	c.keys = append(c.keys, key)
	c.t.Log(key)
}

// save takes a snapshot with the manual's first command for that.
func (c *cluster) save() snapshot {
	c.t.Helper()
	command, _, _ := strings.Cut(c.blocks("operations", "Save one snapshot", 1)[0], "\n")
	a := c.members[0]
	a.run("latchkey get step/ --prefix --timeout=1m") // so that it has applied the last write
	a.run(command)
	return snapshot{content: a.run("base64 backup.db"), keys: slices.Clone(c.keys)}
}

// distribute copies a snapshot to the members' machines. From now on its keys are expected.
func (c *cluster) distribute(s snapshot) {
	c.t.Helper()
	c.onAll("base64 --decode > backup.db <<< " + quote(s.content))
	c.keys = slices.Clone(s.keys)
}
