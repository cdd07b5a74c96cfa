package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// No member runs: each of these is refused before anything is sent. In a line, _ is an empty argument.
func TestEmptyOrContradictorySelectionIsRefused(t *testing.T) {
	t.Parallel()
	refusals := map[string]string{
		"queue redrive q":                  "needs an ID, --group, --tenant, --error, --since, --until or --all",
		"queue redrive q --all=false":      "nothing is selected",
		"queue redrive q 1 --all":          "--all and an ID argument contradict each other",
		"queue redrive q 1 --group=0":      "--group and an ID argument contradict each other",
		"queue redrive q --all --error=0":  "--error and --all contradict each other",
		"queue redrive q --all --tenant=0": "--tenant and --all contradict each other",
		"queue redrive q 1 --tenant=a":     "--tenant and an ID argument contradict each other",
		"queue list --tenant=a":            "--tenant has no effect without a QUEUE",
		"queue pause q --tenant=":          "--tenant is empty",
		"queue resume q --tenant _":        "--tenant is empty",
		"queue push q job --tenant=":       "--tenant is empty",
		"queue limit q --tenant= --rate=1": "--tenant is empty",
		"queue dead q 1 --since=1h":        "--since and an ID argument contradict each other",
		"queue dead q --count --limit=5":   "--count and --limit contradict each other",
		"queue list --count":               "--count has no effect without a QUEUE",
		"queue list q --state=gone":        "choose one of ready,",
		"queue list q --state=":            "--state is empty",
		"queue get q":                      "--unique=KEY",
		"queue get q 1 2":                  "not 3",
		"queue get q 1 --unique=k":         "contradicts an ID argument",
		"queue get q --unique=":            "--unique is empty",
		"topic redrive t g":                "needs an OFFSET or --all",
		"topic redrive t g 1.0 --all":      "--all and an OFFSET argument contradict each other",
		"topic dead t g --purge":           "needs an OFFSET or --all",
		"topic dead t g 1.0 --purge --all": "contradict each other",
		"topic dead t g --all":             "--all has no effect without --purge",
		"topic seek t g --after=":          "--after is empty",
		"topic work t g --since= -- true":  "--since is empty",
		"elect step-down e --to=":          "--to is empty",
		"queue redrive q _":                "ID is empty",
		"queue cancel q 1 2 _":             "ID is empty",
		"queue list _":                     "QUEUE is empty",
		"topic delete t _":                 "GROUP is empty",
		"topic dead t g --purge -- _":      "OFFSET is empty",
		"topic bury t g 1.0 _":             "OFFSET is empty",
	}
	for _, command := range []string{"list", "dead", "redrive", "purge"} {
		for flags, want := range map[string]string{
			"--error=": "--error is empty", "--group=": "--group is empty", "--since=": "--since is empty", "--until=": "--until is empty",
			"--until=soon": "neither a duration nor a time", "--until=-1h": "is negative", "--until=0001-01-01T00:00:00Z": "was not set",
			"--since=1h --until=2h": "must be earlier", "--tenant=": "--tenant is empty",
		} {
			refusals["queue "+command+" q "+flags] = want
		}
	}
	env := []string{"LATCHKEY_ENDPOINTS=unix://" + t.TempDir() + "/none"}
	for line, want := range refusals {
		code, out, errOut := runApp(t, env, strings.Split(strings.ReplaceAll(line, "_", ""), " ")...)
		require.Contains(t, errOut, want, line)
		require.Equal(t, cmdutil.ExitUsage, code, line)
		require.Empty(t, out, line)
	}
}

func TestEmptyPayloadsAreAccepted(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "queue", "push", "mail", "")
		sh.must("", "topic", "pub", "t", "", "--unlimited")
	})
}
