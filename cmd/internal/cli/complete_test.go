package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// complete returns the names that a shell is offered for the last word of a line.
func (s *shell) complete(line string) (names []string) {
	s.t.Helper()
	words := strings.Split(line, " ")
	code, out, errOut := s.run("", append([]string{"__complete"}, words...)...)
	require.Equal(s.t, cmdutil.ExitOK, code)
	require.Regexp(s.t, `^Completion ended with directive: \w+\n$`, errOut, "which shells discard")
	for name := range strings.Lines(out) {
		if !strings.HasPrefix(name, ":") && !strings.Contains(name, "\t") { // the directive; a command with its description
			names = append(names, strings.TrimSuffix(name, "\n"))
		}
	}
	return names
}

// The first page of the scan ends among the jobs.
func TestCompletionFindsLocksAroundABacklog(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		c := fixture.NewClient(t, []string{sh.endpoints}, client.Config{})
		for batch := range 51 {
			txn := c.Txn()
			for i := range 100 {
				txn.Then(client.OpPut(fmt.Sprintf("q/mail/i/0000/00/%016x-%d", batch, i), nil))
			}
			_, err := txn.Commit(t.Context())
			require.NoError(t, err)
		}
		names := []string{"a", "q/mail/later", "z"}
		_, err := lock.AcquireAll(t.Context(), c, names)
		require.NoError(t, err)
		require.Equal(t, names, sh.complete("locks show "))
		require.Empty(t, sh.complete("locks show q/mail/i/0"))
	})
}

func TestCompletionIsQuickAndSilentInAnOutage(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"queue stats ", "topic sub ", "topic work t ", "locks show ", "locks show --user=ann ", "batch list ", "batch wait s ",
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T) {
				silent := memnet.Listen(t) // accepts connections, and never responds
				began := time.Now()
				require.Empty(t, (&shell{t, silent.Addr().String()}).complete(line))
				require.Less(t, time.Since(began), 5*time.Second, "the timeout of other commands")
			})
		})
	}
}
