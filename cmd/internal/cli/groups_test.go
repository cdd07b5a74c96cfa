package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestHelpNamesCoreAndExtras(t *testing.T) {
	var help strings.Builder
	root := newRoot(&cmdutil.App{Out: &help})
	root.SetArgs([]string{"--help"})
	require.NoError(t, root.Execute())
	for title, want := range map[string][]string{
		"Core recipes:":                        {"lock", "rwlock", "semaphore", "locks", "elect", "queue", "topic", "barrier"},
		"Extras (supported, no new features):": {"counter", "render"},
	} {
		_, rest, _ := strings.Cut(help.String(), title)
		section, _, _ := strings.Cut(rest, "\n\n")
		var listed []string
		for _, m := range regexp.MustCompile(`(?m)^  (\S+)`).FindAllStringSubmatch(section, -1) {
			listed = append(listed, m[1])
		}
		require.ElementsMatch(t, want, listed, title)
	}
}
