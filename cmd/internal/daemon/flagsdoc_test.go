package daemon

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

const flagsHead = "# Flags of latchkey server\n\n" +
	"<!-- Written by `go test ./cmd/internal/daemon -run FlagsDoc -args -rewrite`. -->\n\n" +
	"You can also give these flags [in the environment or in a file](deploy.md#settings). The server recognizes all flags of etcd 3.7.5.\n" +
	"`BYTES` is a number, or [a size](cli.md#input) such as `64MiB`, `64Mi` or `500MB`.\n\n"

// TestFlagsDoc keeps docs/flags.md the same as the table.
func TestFlagsDoc(t *testing.T) {
	doc := bytes.NewBufferString(flagsHead)
	anchor := strings.NewReplacer(" ", "-", "'", "", ",", "")
	for _, g := range flagGroups() {
		fmt.Fprintf(doc, "- [%s](#%s)\n", g.title, anchor.Replace(strings.ToLower(g.title)))
	}
	doc.WriteString("- [Feature gates](#feature-gates)\n")
	code := func(s string) string {
		if s == "" {
			return ""
		}
		return "`" + strings.ReplaceAll(s, "|", `\|`) + "`"
	}
	for _, g := range flagGroups() {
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
	doc.WriteString("\n## Feature gates\n\n`--feature-gates` accepts the names of etcd's feature gates. " +
		"With `InitialCorruptCheck`, a member compares its data with that of the other members before it serves clients. The other gates have no effect.\n\n")
	doc.WriteString("| gate | because |\n|---|---|\n")
	for _, g := range featureGates {
		if g.why != "" {
			fmt.Fprintf(doc, "| `%s` | %s |\n", g.name, g.why)
		}
	}
	clitest.Golden(t, filepath.Join("..", "..", "..", "docs", "flags.md"), doc.Bytes())
}
