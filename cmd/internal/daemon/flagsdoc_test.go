package daemon

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/clitest"
)

const (
	generatedNote = "<!-- Written by `go test ./cmd/internal/daemon -run FlagsDoc -args -rewrite`. -->\n\n"

	commonFlagsHead = "# Flags of latchkey server\n\n" + generatedNote +
		"These are the flags that most clusters set. `latchkey server --help` lists [the others](internals/flags.md) too.\n" +
		"You can also give them [in the environment or in a file](operations.md#settings).\n"

	otherFlagsHead = "# The other flags of latchkey server\n\n" + generatedNote +
		"[The guide](../flags.md) has the flags that most clusters set. All flags of etcd 3.7.3 are known.\n"
)

// commonGroups are the groups of flags that docs/flags.md shows.
var commonGroups = []string{"The first ones to set", "Consensus and membership", "History and space", "Backups", "Logging"}

// TestFlagsDoc keeps docs/flags.md and docs/internals/flags.md the same as the table.
func TestFlagsDoc(t *testing.T) {
	common, other := bytes.NewBufferString(commonFlagsHead), bytes.NewBufferString(otherFlagsHead)
	code := func(s string) string {
		if s == "" {
			return ""
		}
		return "`" + strings.ReplaceAll(s, "|", `\|`) + "`"
	}
	for _, g := range flagGroups() {
		doc := other
		if slices.Contains(commonGroups, g.title) {
			doc = common
		}
		fmt.Fprintf(doc, "\n## %s\n\n", g.title)
		if isInert(g) {
			doc.WriteString("| flag | because |\n|---|---|\n")
		} else {
			doc.WriteString("| flag | what it is | without it |\n|---|---|---|\n")
		}
		for _, f := range g.flags {
			if isInert(g) {
				fmt.Fprintf(doc, "| %s | %s |\n", code("--"+f.name), f.usage)
			} else {
				fmt.Fprintf(doc, "| %s | %s | %s |\n", code(f.usageName()), f.usage, code(f.fallback))
			}
		}
	}
	other.WriteString("\n## Feature gates\n\n`--feature-gates` takes etcd's names. `InitialCorruptCheck` compares the data before serving; the others have no effect.\n\n")
	other.WriteString("| gate | because |\n|---|---|\n")
	for _, g := range featureGates {
		if g.why != "" {
			fmt.Fprintf(other, "| `%s` | %s |\n", g.name, g.why)
		}
	}
	clitest.Golden(t, filepath.Join("..", "..", "..", "docs", "flags.md"), common.Bytes())
	clitest.Golden(t, filepath.Join("..", "..", "..", "docs", "internals", "flags.md"), other.Bytes())
}
