package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestGateCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Equal(t, "gate ready is open\n", sh.must("", "barrier", "wait", "ready"))
		require.Equal(t, "gate ready is open\n", sh.must("", "barrier", "wait", "ready", "--wait=0"))
		require.Equal(t, "gate ready is closed\n", sh.must("", "barrier", "hold", "ready"))
		require.Equal(t, map[string]any{"name": "ready", "closed": true}, jsonOf(t, sh.must("", "barrier", "hold", "ready", "--output=json")))
		for _, wait := range []string{"--wait=50ms", "--wait=0"} {
			code, out, errOut := sh.run("", "barrier", "wait", "ready", wait)
			require.Equal(t, cmdutil.ExitNotAcquired, code)
			require.Empty(t, out)
			require.Contains(t, errOut, "the wait timed out")
		}

		lines, stop := sh.begin("barrier", "wait", "ready")
		require.Equal(t, "gate ready is open\n", sh.must("", "barrier", "open", "ready"))
		require.True(t, lines.Scan())
		require.Equal(t, "gate ready is open", lines.Text())
		require.Equal(t, cmdutil.ExitOK, stop())

		code, _, errOut := sh.run("", "barrier", "hold", "ready/")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "invalid barrier name")
	})
}

func TestBarrierEnterUsage(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"barrier enter job -- true", "--count 0: give the number of processes"},
		{"barrier enter job --count=2", "a command after --"},
		{"barrier enter job --count=2 --on-loss=cry -- true", `--on-loss "cry": choose break, wait or shrink`},
		{"counter add", "takes 1 or 2 arguments, not 0"},
		{"counter add a x", `"x" is not a 64-bit integer`},
		{"counter set a", "takes NAME and NUMBER"},
		{"counter next a --count=0", "--count 0: at least 1"},
	} {
		code, out, errOut := runApp(t, nil, strings.Fields(tt.args)...)
		require.Equal(t, cmdutil.ExitUsage, code, tt.args)
		require.Empty(t, out)
		require.Contains(t, errOut, tt.want, tt.args)
	}
}

func TestCounterCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Equal(t, "0\n", sh.must("", "counter", "get", "orders"))
		require.Equal(t, "1\n", sh.must("", "counter", "add", "orders"))
		require.Equal(t, "11\n", sh.must("", "counter", "add", "orders", "10"))
		require.Equal(t, "8\n", sh.must("", "counter", "add", "orders", "--", "-3"))
		require.Equal(t, map[string]any{"name": "orders", "value": 8.0}, jsonOf(t, sh.must("", "counter", "get", "orders", "-w", "json")))
		require.Equal(t, "5\n", sh.must("", "counter", "set", "orders", "5"))
		require.Equal(t, "6\n", sh.must("", "counter", "set", "orders", "6", "--from=5"))
		code, out, errOut := sh.run("", "counter", "set", "orders", "7", "--from=5")
		require.Equal(t, cmdutil.ExitError, code)
		require.Empty(t, out)
		require.Contains(t, errOut, "it is 6, not 5")
		require.Equal(t, "1\n", sh.must("", "counter", "next", "ids"))
		require.Equal(t, "2\n3\n4\n", sh.must("", "counter", "next", "ids", "--count=3"))
		require.Equal(t, map[string]any{"name": "ids", "first": 5.0, "last": 6.0},
			jsonOf(t, sh.must("", "counter", "next", "ids", "--count=2", "--output=json")))
		sh.must("", "put", "orders", "many")
		code, _, errOut = sh.run("", "counter", "add", "orders")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "value is not a number")
	})
}

func TestCounterNextPrintsTheLargestNumber(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "counter", "set", "c", "9223372036854775806")
		require.Equal(t, "9223372036854775807\n", sh.must("", "counter", "next", "c"))
	})
}
