package cli

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// checkOnly runs what precedes a command, with one flag, and returns its error.
func checkOnly(t *testing.T, command, flag string) error {
	root := newRoot(&cmdutil.App{Out: io.Discard, ErrOut: io.Discard})
	c, _, err := root.Find(strings.Fields(command))
	require.NoError(t, err)
	c.Args, c.RunE = cobra.ArbitraryArgs, func(*cobra.Command, []string) error { return nil }
	root.SetArgs(append(strings.Fields(command), flag))
	return root.ExecuteContext(t.Context())
}

// Every number and duration of every command is checked before the command runs.
func TestEveryNumericFlagIsChecked(t *testing.T) {
	t.Parallel()
	signed := []string{"elect --priority", "counter set --from", "snapshot restore --quota-backend-bytes", "get --limit"}
	checked := 0
	eachCommand(newRoot(&cmdutil.App{}), func(c *cobra.Command) {
		command := strings.TrimPrefix(c.CommandPath(), "latchkey ")
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			kind := f.Value.Type()
			if kind == "bool" || strings.HasPrefix(kind, "string") || isGlobal(f) && command != "get" {
				return
			}
			checked++
			unit := map[string]string{"duration": "s"}[kind]
			require.NoError(t, checkOnly(t, command, "--"+f.Name+"=1"+unit), "%s --%s", command, f.Name)
			err := checkOnly(t, command, "--"+f.Name+"=-1"+unit)
			if slices.Contains(signed, command+" --"+f.Name) || slices.Contains([]string{"wait", "grace", "drain", "snooze"}, f.Name) {
				require.NoError(t, err)
				return
			}
			require.Equal(t, cmdutil.ExitUsage, cmdutil.CodeOf(err), "%s --%s", command, f.Name)
			require.ErrorContains(t, err, "--"+f.Name)
		})
	})
	require.Greater(t, checked, 60)
}

func TestEveryFlagForBytesTakesASize(t *testing.T) {
	t.Parallel()
	checked := 0
	eachCommand(newRoot(&cmdutil.App{}), func(c *cobra.Command) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !strings.Contains(f.Name, "bytes") && !strings.Contains(f.Name, "size") {
				return
			}
			checked++
			for text, want := range map[string]string{
				"64Mi": "67108864", "1.5KiB": "1536", "2 MB": "2000000",
				"0": "0", "-1": "-1", "+7": "7", " 010 ": "10", "1_000": "1000", "0x1B": "27", "0b11": "3",
			} {
				require.NoError(t, f.Value.Set(text), "%s --%s=%s", c.CommandPath(), f.Name, text)
				require.Equal(t, want, f.Value.String(), text)
			}
			require.ErrorContains(t, f.Value.Set("64M"), `"64MiB" (powers of 1024) or "64MB"`)
			require.ErrorContains(t, f.Value.Set("8388608Ti"), "less than 2^63")
		})
	})
	require.GreaterOrEqual(t, checked, 4)
}

func TestValuesThatTakeEffectAreAccepted(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"get --timeout=0", "get --limit=0", "get --rev=0", "queue list --limit=0", "queue push --ttl=0", "queue push --group=",
		"queue work --drain=0", "queue work --snooze=0", "queue work --max=0", "lock --grace=0", "elect step-down --wait=0",
		"snapshot restore --bump-revision=0", "gateway start --retry-delay=0",
	} {
		command, flag, _ := strings.Cut(line, " --")
		require.NoError(t, checkOnly(t, command, "--"+flag), line)
	}
}

func TestLimitsThatMeanNoLimit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Contains(t, sh.fails(cmdutil.ExitOK, "topic", "pub", "t", "m", "--max-age=0"), "a limit of 0 is no limit")
		require.Equal(t, "m\n", sh.must("", "topic", "sub", "t", "--earliest", "--count=1"))
		sh.must("", "put", "k", "v")
		require.Equal(t, "k\nv\n", sh.must("", "get", "k", "--limit=-1"))
	})
}

// No member runs: each of these is refused before anything is sent.
func TestWhatWouldBeIgnoredIsRefused(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"lock l --ttl=0 -- true":                     "--ttl 0: more than 0 is required",
		"lock l --try --wait=1m -- true":             "--try and --wait contradict each other",
		"semaphore s --weight=0 -- true":             "--weight 0: at least 1 is required",
		"locks break l --token=0":                    "--token 0: at least 1 is required",
		"elect e --listen --again":                   "--again has no effect with --listen",
		"elect e v --listen -- true":                 "--listen takes only a name",
		"service register s h:1 --weight=0":          "--weight 0: at least 1 is required",
		"service register s http://h:1 --check":      `must be HOST:PORT, not "http://h:1"`,
		"service register s http://h --check":        `must be HOST:PORT, not "http://h"`,
		"service register s h:0 --check":             `must be HOST:PORT, not "h:0"`,
		"queue work q --concurrency=0 -- true":       "--concurrency 0: at least 1 is required",
		"queue work q --attempts=0 -- true":          "--attempts 0: at least 1 is required",
		"queue push q job --lines":                   "--lines reads the jobs from standard input",
		"queue push q - job --lines":                 "--lines reads the jobs from standard input",
		"queue push q - -":                           "standard input can be read only once",
		"queue push q a b --unique=u":                "--unique is for one job, not 2",
		"queue push q a --unique=":                   "--unique is empty",
		"queue push q a --tenant=t --group=g":        "--tenant and --group contradict each other",
		"queue limit q --reset":                      "--reset needs --tenant=NAME",
		"queue limit q --tenant=t --reset --rate=0":  "--reset contradicts",
		"queue limit q --rate=-1":                    "--rate -1 is negative",
		"queue purge q --group=":                     "--group is empty",
		"queue purge q --state=":                     "--state is empty",
		"queue list --state=ready":                   "--state has no effect without a QUEUE",
		"topic dead t g --purge --limit=5":           "--purge and --limit contradict each other",
		"topic pub t m --dedup-id=":                  "--dedup-id is empty",
		"topic pub t m --header=a=1 --header=a=2":    `only one value for "a"`,
		"topic sub t --durable=":                     "--durable is empty",
		"topic sub t --group=":                       "--group is empty",
		"topic sub t --since=-1h":                    "--since -1h is negative",
		"get k --keys-only --print-value-only":       "--keys-only and --print-value-only contradict each other",
		"put k - --swap-with-value=-":                "standard input can be read only once",
		"counter set c -":                            "standard input is empty",
		"user add bob:a --new-user-password=b":       "NAME:PASSWORD and --new-user-password contradict each other",
		"snapshot status -":                          "needs a file",
		"member replace m --peer-urls=10.0.0.1:2380": "is not of the form",
	} {
		code, out, errOut := runApp(t, []string{"LATCHKEY_ENDPOINTS=unix://" + t.TempDir() + "/none"}, strings.Fields(line)...)
		require.Contains(t, errOut, want, line)
		require.Equal(t, cmdutil.ExitUsage, code, line)
		require.Empty(t, out, line)
	}
}
