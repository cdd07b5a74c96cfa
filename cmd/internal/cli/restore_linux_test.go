//go:build integration

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// After each run of the manual's restore, the unchanged settings start the snapshot's data. A run that fails keeps the member.
func TestRestoreAsInTheManual(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/operations.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "### Restore a snapshot")
	_, commands, _ := strings.Cut(section, "```sh\n")
	commands, _, _ = strings.Cut(commands, "```")

	root := t.TempDir()
	dataDir := filepath.Join(root, "latchkey")
	require.NoError(t, os.Symlink(t.TempDir(), dataDir)) // as systemd makes it
	settings := filepath.Join(root, "latchkey.env")
	require.NoError(t, os.WriteFile(settings, fmt.Appendf(nil, "ETCD_NAME=m0\nETCD_DATA_DIR=%q\n", dataDir), 0o600))
	file := filepath.Join(root, "backup.db")
	commands = strings.NewReplacer("/etc/latchkey/latchkey.env", settings, "backup.db", file).Replace(commands)
	require.NotRegexp(t, `[ ="]/(etc|var/lib)/`, commands)

	source := newShell(t)
	source.must("", "put", "k", "saved")
	source.must("", "snapshot", "save", file)
	terminal := openTutorialTerminal(t)
	const mustFail = "} 2> /dev/null || failed=yes\ntest \"$failed\" = yes && failed=\n"
	badSettings := strings.Replace(commands, "snapshot restore", "snapshot restore --initial-cluster=other=http://127.0.0.1:1", 1)
	for range 3 {
		terminal.enter(commands+"test $? = 0\n", "")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.DataDir = dataDir }))
		sh := &shell{t, c.Endpoints()[0]}
		require.Equal(t, "k\nsaved\n", sh.must("", "get", "k"))
		sh.must("", "put", "k", "later")
		terminal.enter("{\n"+commands+mustFail, "") // the member runs
		require.DirExists(t, filepath.Join(dataDir, "member"))
		c.Stop(0)
		terminal.enter("{\n"+badSettings+mustFail, "")
		require.DirExists(t, filepath.Join(dataDir, "member"))
		require.NoError(t, os.WriteFile(filepath.Join(dataDir, "audit.log"), nil, 0o600))
	}
	kept, err := filepath.Glob(dataDir + ".old.*/member")
	require.NoError(t, err)
	require.Len(t, kept, 2)
}
