//go:build integration

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestLockOncePerPeriod(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	nightly := func(args ...string) (int, string, string) {
		return sh.run("", append([]string{"lock", "jobs/nightly", "--once-per=24h"}, args...)...)
	}

	// None of these uses up the period.
	for _, period := range []string{"0", "-1h", "1w", "90000h"} {
		code, out, errOut := nightly("--once-per="+period, "--", "echo", "ran")
		require.Equal(t, cmdutil.ExitUsage, code, errOut)
		require.Contains(t, errOut, "--once-per")
		require.Empty(t, out)
	}
	script := filepath.Join(t.TempDir(), "nightly.sh")
	code, _, errOut := nightly("--", script)
	require.Equal(t, cmdutil.ExitNotFound, code, errOut)
	require.NoError(t, os.WriteFile(script, nil, 0o600))
	code, _, errOut = nightly("--", script)
	require.Equal(t, cmdutil.ExitNotExecutable, code, errOut)
	require.NoError(t, os.Remove(script))
	testrun.WriteProgram(t, script, "#!/no/such/shell\n")
	code, _, errOut = nightly("--", script)
	require.Equal(t, cmdutil.ExitNotFound, code, errOut)
	fifo := clitest.FIFO(t)
	lines, stop := sh.begin("lock", "jobs/nightly", "--", "/bin/sh", "-c", `echo held; read line <"$0"`, fifo)
	require.True(t, lines.Scan())
	for _, flag := range []string{"--try", "--wait=50ms"} {
		code, _, errOut = nightly(flag, "--", "true")
		require.Equal(t, cmdutil.ExitNotAcquired, code, errOut)
	}
	require.NoError(t, os.WriteFile(fifo, []byte("\n"), 0o600))
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitOK, stop())

	const hosts = 4
	codes, outs := make([]int, hosts), make([]string, hosts)
	var wg sync.WaitGroup
	for i := range hosts {
		wg.Go(func() { codes[i], outs[i], _ = nightly("--owner=a\nhost", "--", "/bin/sh", "-c", "echo ran; exit 127") })
	}
	wg.Wait()
	require.ElementsMatch(t, []int{127, 0, 0, 0}, codes)
	require.Equal(t, "ran\n", strings.Join(outs, ""))

	for _, flag := range []string{"--try", "--wait=1m", "--delay=1m", "--yield", "--ttl=5s", "--grace=1s", "--owner=b", "--info=b"} {
		code, out, errOut := nightly(flag, "--", "echo", "ran")
		require.Equal(t, cmdutil.ExitOK, code, errOut)
		require.Empty(t, out)
		require.Regexp(t, `^latchkey: skipped: .*"jobs/nightly": already ran in this period: "a\\nhost" started at \S+Z; the next run can start in 21h3\S+\n$`, errOut)
	}
	require.Empty(t, sh.must("", "locks", "list"))
	sh.must("", "del", "jobs/nightly.once")
	require.Equal(t, "ran\n", sh.must("", "lock", "jobs/nightly", "--once-per=24h", "--", "echo", "ran"))
}
