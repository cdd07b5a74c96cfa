package cli

import "github.com/spf13/cobra"

// groups are the headings under which `latchkey help` lists the commands. All but the last are the core.
var groups = []struct {
	title    string
	commands []string
}{
	{"Core recipes:", []string{"lock", "rwlock", "semaphore", "locks", "elect", "queue", "topic", "barrier"}},
	{"Built on them:", []string{"batch", "rate"}},
	{"Keys:", []string{"get", "ls", "put", "mk", "update", "del", "rm", "txn", "watch", "exec-watch"}},
	{"Leases and services:", []string{"lease", "service"}},
	{"Other languages:", []string{"agent"}},
	{"Web console:", []string{"console", "demo"}},
	{"Users:", []string{"user", "role", "auth"}},
	{"Cluster:", []string{
		"status", "health", "cluster-health", "endpoint", "member", "move-leader", "alarm", "quota", "compact", "defrag",
	}},
	{"A member and its data:", []string{"server", "gateway", "snapshot", "backup", "doctor"}},
	{"Extras (supported, no new features):", []string{"counter", "render"}},
}

// groupCommands puts the commands that root has under their headings.
func groupCommands(root *cobra.Command) {
	for _, g := range groups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title})
		for _, name := range g.commands {
			if c, _, err := root.Find([]string{name}); err == nil && c != root {
				c.GroupID = g.title
			}
		}
	}
}
