package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestEveryFlagReadsNumbersAsScriptsMakeThem(t *testing.T) {
	t.Parallel()
	integers := map[string]string{"010": "10", "08": "8", "00": "0", "0x10": "16", "   12\r": "12"}
	values := map[string]map[string]string{
		"int": integers, "int64": integers, "uint": integers, "uint32": integers, "uint64": integers,
		"duration": {"1d": "24h0m0s", "010s": "10s"},
	}
	checked := 0
	eachCommand(newRoot(&cmdutil.App{}), func(c *cobra.Command) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			for text, want := range values[f.Value.Type()] {
				checked++
				require.NoError(t, f.Value.Set(text), "%s --%s=%s", c.CommandPath(), f.Name, text)
				require.Equal(t, want, f.Value.String(), "%s --%s=%s", c.CommandPath(), f.Name, text)
			}
		})
		require.NotContains(t, c.LocalFlags().FlagUsages(), "(default 0s)", c.CommandPath())
	})
	require.Greater(t, checked, 300)
}

func TestDaysAndDatesOutsideTypedFlags(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "k", "v", "--ttl=1d")
		require.Contains(t, sh.must("", "lease", "grant", "2d"), "TTL(172800s)")
		sh.must("", "topic", "pub", "t", "m", "--max-age=7d")
		for _, since := range []string{"1d", "2020-01-02"} {
			require.Equal(t, "m\n", sh.must("", "topic", "sub", "t", "--count=1", "--since="+since))
		}
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "topic", "sub", "t", "--since=noon"), "such as 1h, 2026-01-02")
	})
}

func TestArgumentsReadNumbersAsFlagsDo(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Equal(t, "10\n", sh.must("", "counter", "set", "c", " 010\r"))
		require.Equal(t, "26\n", sh.must("", "counter", "add", "c", "0x10\r"))
		require.Equal(t, "limit 8\n", sh.must("", "semaphore", "limit", "s", "08\r"))
		require.Equal(t, "compacted revision 2\n", sh.must("", "compact", " 2\r"))
		offset := strings.TrimSpace(sh.must("", "topic", "pub", "t", "first", "--unlimited", "--partitions=1"))
		sh.must("", "topic", "pub", "t", "second")
		require.Equal(t, "second\n", sh.must("", "topic", "sub", "t", "--count=1", "--after="+offset+"\r"))
	})
}

func TestEmptyInputGetsAWarning(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, line := range []string{"txn", "queue push q", "queue push q -", "queue push q --lines", "topic pub t --unlimited", "topic pub t - --unlimited"} {
			for _, in := range []string{"", "\n"} {
				code, _, errOut := sh.run(in, strings.Fields(line)...)
				require.Equal(t, cmdutil.ExitOK, code, line)
				require.Contains(t, errOut, "standard input is empty", line)
			}
		}
		sh.must("", "queue", "push", "q", "")
		sh.must("", "topic", "pub", "t", "")
		require.Len(t, sh.jobs("queue", "list", "q"), 5)
	})
}

func TestRefusedPushChangesNothing(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for flags, want := range map[string]string{
			"--lines --unique=u":  "line 2: --unique is for one job",
			"--delay=1h --ttl=1m": "contradict each other",
			"--priority=1":        "queue create --priorities",
		} {
			code, _, errOut := sh.run("a\nb\n", strings.Fields("queue push q "+flags)...)
			require.NotEqual(t, cmdutil.ExitOK, code, flags)
			require.Contains(t, errOut, want)
			require.Empty(t, sh.must("", "get", "", "--prefix"), flags)
		}
		sh.must("a\n\n", "queue", "push", "q", "--lines", "--unique=u")
		require.Len(t, sh.jobs("queue", "list", "q"), 1)
	})
}
