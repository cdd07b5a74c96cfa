package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestStatusAndHealthFailOnTwoClusters(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		both := &shell{t, servertest.One(t).Endpoints()[0] + "," + servertest.One(t).Endpoints()[0]}
		for _, command := range []string{"status", "health", "endpoint health"} {
			code, out, errOut := both.run("", strings.Fields(command)...)
			require.Equal(t, cmdutil.ExitError, code, command)
			require.Equal(t, 2, strings.Count(out, "\n"))
			require.Contains(t, errOut, "the endpoints belong to 2 different clusters")
		}
	})
}

func TestRestoreSaysHowTheDataFitsTheLimits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		sh, dataDir := stoppedMember(t)
		backup := t.TempDir()
		sh.must("", "backup", "--data-dir="+dataDir, "--backup-dir="+backup)
		notes := func(flags ...string) string {
			args := append([]string{"snapshot", "restore", filepath.Join(backup, "snapshot.db"), "--data-dir=" + t.TempDir()}, flags...)
			code, out, errOut := sh.run("", args...)
			require.Equal(t, cmdutil.ExitOK, code, errOut)
			return out + errOut
		}
		// Two live keys of 1 + 10 + 256 bytes.
		require.Contains(t, notes("--quota-backend-bytes=1068"), "534 bytes, 50 % of --quota-backend-bytes=1068")
		require.Contains(t, notes("--quota-backend-bytes=500"), "will refuse writes")
		require.Contains(t, notes("--history-bytes=1", "--bump-revision=0"), "--history-bytes above that")
		require.NotContains(t, notes("--history-bytes=1"), "the history takes")
	})
}

// The manual's commands for a move, run for each of three members, give one cluster with the data.
func TestMoveAsInTheManual(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "etcd.md"))
		require.NoError(t, err)
		commands := regexp.MustCompile(`(?m)^ *latchkey (snapshot (?:save|restore) [^#\n]*)`).
			FindAllStringSubmatch(strings.ReplaceAll(string(page), "\\\n", ""), -1)
		require.Len(t, commands, 2)
		t.Chdir(t.TempDir()) // first, so that the members stop before their directory is removed
		source, target := newShell(t), servertest.Three(t)
		source.must("", "put", "k", "v")
		addresses := []string{"10.0.0.1:2379", source.endpoints}
		for i := range 3 {
			target.Kill(i)
			addresses = append(addresses, fmt.Sprintf("http://10.0.0.%d:2380", i+1), target.Config(i).ListenPeerURLs[0])
		}
		run := func(command string) {
			command = strings.NewReplacer(addresses...).Replace(command)
			require.NotContains(t, command, "10.0.0.")
			code, _, errOut := runApp(t, nil, strings.Fields(command)...)
			require.Equal(t, cmdutil.ExitOK, code, errOut)
		}
		run(commands[0][1])
		seen := jsonOf(t, source.must("", "del", "k", "--output=json"))["revision"] // as when a lease expires
		for i, name := range []string{"a", "b", "c"} {
			run(strings.NewReplacer("--name=a", "--name="+name, "a.latchkey", name+".latchkey").Replace(commands[1][1]))
			old := target.Config(i)
			*old = server.Config{Name: name, ListenClientURLs: old.ListenClientURLs, ListenPeerURLs: old.ListenPeerURLs, Logger: old.Logger}
			_, err := target.Start(i)
			require.NoError(t, err)
		}
		for i := range 3 {
			target.WaitReady(i)
		}
		moved := &shell{t, strings.Join(target.Endpoints(), ",")}
		require.Equal(t, "k\nv\n", moved.must("", "get", "k"))
		require.Equal(t, 2, strings.Count(moved.must("", "status"), "follower"))
		require.Greater(t, jsonOf(t, moved.must("", "put", "k", "w", "--output=json"))["revision"], seen, "a watcher would skip this write")
	})
}
