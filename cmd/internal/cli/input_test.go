package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// unreadable is the input of a command in a "while read" loop, or under ssh: it belongs to others, and may never end.
type unreadable struct{ t *testing.T }

func (r unreadable) Read([]byte) (int, error) {
	r.t.Error("the standard input was read")
	return 0, io.EOF
}

func TestInheritedInputIsLeftAlone(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, line := range []string{
			"put k v", "put k w --swap-with-value=v", "rm k", "queue push q a b", "topic pub t m --unlimited",
			"counter add c", "counter set c 1", "semaphore limit s 1", "user add bob:x", "queue redrive q --all",
		} {
			require.Equal(t, cmdutil.ExitOK, run(t.Context(), sh.app(unreadable{t}, io.Discard, io.Discard), strings.Fields(line)), line)
		}
	})
}

func TestFlagsInATransactionAreChecked(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		code, _, errOut := newShell(t).run("\nget k --rev=-1\n", "txn")
		require.Equal(t, cmdutil.ExitUsage, code)
		require.Contains(t, errOut, "get: --rev -1 is negative")
	})
}

func TestSubscriberSaysWhyItMayGetNothing(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "topic", "pub", "t", "m", "--unlimited")
		for line, want := range map[string]string{
			"topic sub t --durable=audti": `creating durable subscription "audti" of topic "t"`,
			"topic sub caht/* --match":    `no topic matches "caht/*" yet`,
		} {
			lines, stop := sh.begin(strings.Fields(line)...)
			readUntil(t, lines, want)
			stop()
		}
	})
}
