package cli

import (
	"strings"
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

func TestRescheduleOfManyIDsWritesInBatches(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		revision := func() float64 { return jsonOf(t, sh.must("", "put", "k", "v", "--output=json"))["revision"].(float64) }
		sh.must("", "queue", "create", "q", "--shards=1")
		ids := strings.Fields(sh.must(strings.Repeat("job\n", 200), "queue", "push", "q", "--lines", "--delay=1h"))
		reschedule := append([]string{"queue", "reschedule", "q"}, ids...)
		before := revision()
		require.Equal(t, "200\n", sh.must("", reschedule...))
		require.Less(t, revision()-before, 10.0)
		require.Equal(t, "200\n", sh.must("", "queue", "list", "q", "--state=ready", "--count"))

		grouped := strings.TrimSpace(sh.must("", "queue", "push", "q", "job", "--group=g"))
		failure := sh.fails(cmdutil.ExitError, append(reschedule, grouped, "--delay=1h")...)
		require.Contains(t, failure, "200 of 201 jobs rescheduled, then: the others cannot be moved")
	})
}
