package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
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

func TestCompletionIsQuickAndSilentInAnOutage(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"queue stats ", "topic sub ", "topic work t ", "locks show ", "locks show --user=ann "} {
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
