package docker

import (
	_ "embed" // for the script
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

//go:embed debian-root.sh
var debianRoot string

// DebianRoot unpacks a shell with the basic tools, the named packages and their dependencies into a temporary
// directory, and returns it. It uses the host's apt sources and package lists, and installs nothing on the host.
//
// The packages' scripts do not run. So they enable no service, root is the only user, and alternatives such as
// iptables have no link.
func DebianRoot(t *testing.T, packages ...string) string {
	t.Helper()
	testrun.Program(t, "apt-get")
	root := t.TempDir()
	hostScript(t, debianRoot, append([]string{root, t.TempDir()}, packages...)...)
	return root
}

// Import makes an image of a directory, and returns its name. The image is removed when the test ends.
func Import(t testing.TB, root string) string {
	t.Helper()
	name := newName()
	hostScript(t, `tar -c --owner=0 --group=0 -C "$1" . | docker import - "$2"`, root, name)
	cleanUp(t, "image", "rm", name)
	return name
}

func hostScript(t testing.TB, script string, args ...string) {
	t.Helper()
	_, err := output(nil, "bash", append([]string{"-eu", "-o", "pipefail", "-c", script, "bash"}, args...)...)
	require.NoError(t, err)
}
