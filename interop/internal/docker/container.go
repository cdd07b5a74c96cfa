package docker

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Config describes a container.
type Config struct {
	Image    string
	Network  string   // from Network
	Hostname string   // also its name in the network's DNS
	Flags    []string // further flags of `docker create`
	Command  []string
}

// Container is the engine's name for a container. Its methods need bash in the image.
type Container string

// Start starts a container. When the test ends, the container is removed with its anonymous volumes.
func Start(t testing.TB, cfg Config) Container {
	t.Helper()
	name := newName() + "-" + cfg.Hostname
	create := []string{
		"create", "--pull=never", "--name", name, "--hostname", cfg.Hostname,
		"--network", cfg.Network, "--network-alias", cfg.Hostname,
		"--dns", "127.0.0.1", // the engine forwards no query to the host's resolvers
	}
	Run(t, slices.Concat(create, cfg.Flags, []string{cfg.Image}, cfg.Command)...)
	cleanUp(t, "rm", "--force", "--volumes", name)
	Run(t, "start", name)
	return Container(name)
}

// Try runs a script with `bash -e -o pipefail`. Its results are those of the function Try.
func (c Container) Try(script string) (string, error) {
	return Try(nil, "exec", string(c), "bash", "-e", "-o", "pipefail", "-c", script)
}

// Run runs a script, and returns its trimmed standard output. It ends the test if the script fails.
func (c Container) Run(t testing.TB, script string) string {
	t.Helper()
	out, err := c.Try(script)
	require.NoError(t, err)
	return strings.TrimSpace(out)
}

// Write creates a file with mode 0644, and its directory. Unlike `docker cp`, it sees the container's own mounts.
func (c Container) Write(t testing.TB, path, content string) {
	t.Helper()
	_, err := Try(strings.NewReader(content), "exec", "--interactive", string(c), "install", "-D", "-m", "0644", "/dev/stdin", path)
	require.NoError(t, err)
}

// Address returns the container's IP address. Without the flag --ip, a restart may change it.
func (c Container) Address(t testing.TB) string {
	t.Helper()
	return Run(t, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", string(c))
}
