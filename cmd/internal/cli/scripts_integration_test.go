//go:build integration

package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestWeightAboveTheLimitChangesNothing(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	line := strings.Fields("semaphore s --limit=2 --weight=8 -- true")
	before := sh.must("", "get", "s", "--output=json")
	require.Contains(t, sh.fails(cmdutil.ExitFailed, line...), "--weight 8 is more than --limit 2")
	require.Equal(t, jsonOf(t, before)["revision"], jsonOf(t, sh.must("", "get", "s", "--output=json"))["revision"])
	sh.must("", "semaphore", "limit", "s", "8")
	sh.must("", line...)
}

func TestTempFailUsesNoAttempt(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.send("a", "job")
		lines := c.start("--attempts=1", "--snooze=1ms", "--", "/bin/sh", "-c", "echo attempt $LATCHKEY_JOB_ATTEMPT$LATCHKEY_MESSAGE_ATTEMPT; exit 75")
		require.NotContains(t, readUntil(t, lines, "attempt 1\nattempt 1\n"), "failed")
	})
}

func TestLikelyMistakesGetAWarning(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, line := range []string{"put k v --lease=", "mk new v --ttl="} {
		code, _, errOut := sh.run("", strings.Fields(line)...)
		require.Equal(t, cmdutil.ExitOK, code, line)
		require.Contains(t, errOut, "will never expire", line)
	}
	sh.must("", "put", "k", "v", "--lease=", "--ttl=0")

	_, _, errOut := sh.run("", "exec-watch", "k", "--rev=1", "--", "/no/such")
	require.Contains(t, errOut, "the first change will fail")

	for _, c := range []struct {
		heldKey, name string
		warns         bool
	}{
		{"jobs/a/1f", "jobs/a", true},
		{"jobs/a/1f", "jobs", false},
		{"jobs/a/1f", "jobs/a/", false},
		{"jobs/a//1f", "jobs/a/", true},
		{"jobs/a//1f", "jobs/a", false},
	} {
		var errOut strings.Builder
		a := newApp(t, strings.NewReader(""), io.Discard, &errOut, []string{"LATCHKEY_LOCK_KEY=" + c.heldKey})
		code := run(t.Context(), a, []string{"lock", c.name, "--endpoints=" + sh.endpoints, "--", "true"})
		require.Equal(t, cmdutil.ExitOK, code, "%+v", c)
		require.Equal(t, c.warns, strings.Contains(errOut.String(), "both wait forever"), "%+v", c)
	}
}
