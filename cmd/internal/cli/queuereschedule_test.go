package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestRescheduleTakesSelectors(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, tenant := range []string{"a", "a", "b"} {
			sh.must("", "queue", "push", "q", "job", "--delay=1h", "--tenant="+tenant)
		}
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "queue", "reschedule", "q"), "nothing is selected")
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "queue", "reschedule", "q", "--state=dead"), "choose ready or delayed")
		require.Equal(t, "2\n", sh.must("", "queue", "reschedule", "q", "--tenant=a", "--count"))
		require.Equal(t, "3\n", sh.must("", "queue", "list", "q", "--state=delayed", "--count"))
		require.Equal(t, "2\n", sh.must("", "queue", "reschedule", "q", "--tenant=a"))
		require.Equal(t, "2\n", sh.must("", "queue", "list", "q", "--state=ready", "--count"))
		require.Equal(t, "3\n", sh.must("", "queue", "reschedule", "q", "--all", "--delay=2h"))
		require.Equal(t, "3\n", sh.must("", "queue", "list", "q", "--state=delayed", "--count"))
	})
}
