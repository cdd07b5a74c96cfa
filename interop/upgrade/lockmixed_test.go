package upgrade_test

import (
	"bufio"
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

func TestReleasesBreakEachOthersLocks(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, current program) {
		cluster := current.start(t, harness.Config{Members: 1})
		for holder, operator := range map[program]program{released: current, current: released} {
			for _, kind := range [][]string{{"lock", "mutex"}, {"rwlock", "rw"}, {"semaphore", "permits", "--limit=1"}} {
				cmd := exec.CommandContext(interoptest.Context(t), string(holder), kind...)
				cmd.Args = append(cmd.Args, "--endpoints="+strings.Join(cluster.Endpoints(), ","), "--owner=holder",
					"--", "sh", "-c", "echo running; exec sleep 600")
				var stderr bytes.Buffer
				cmd.Stderr = &stderr
				stdout, err := cmd.StdoutPipe()
				require.NoError(t, err)
				require.NoError(t, cmd.Start())
				require.True(t, bufio.NewScanner(stdout).Scan())

				require.Contains(t, operator.run(t, cluster, "locks", "show", kind[1]), "holds, holder, ")
				operator.run(t, cluster, "locks", "break", kind[1])
				require.Empty(t, operator.run(t, cluster, "locks", "show", kind[1]))
				require.Error(t, cmd.Wait())
				require.Contains(t, stderr.String(), "lock was broken by ")
			}
		}
	})
}
