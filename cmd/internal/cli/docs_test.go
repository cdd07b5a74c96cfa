package cli

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// generatedMark ends the part of a page that is written by hand.
const generatedMark = "<!-- The rest is written by `go test ./cmd/internal/cli -run TestCommandsPage -rewrite`. -->\n"

// handwritten returns a page up to its generatedMark.
func handwritten(t *testing.T, path string) *bytes.Buffer {
	t.Helper()
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	head, _, found := strings.Cut(string(page), generatedMark)
	require.True(t, found, "%s lacks the line %s", path, generatedMark)
	return bytes.NewBufferString(head + generatedMark + "\n")
}

// TestCommandsPage holds docs/cli.md against the commands.
func TestCommandsPage(t *testing.T) {
	const path = "../../../docs/cli.md"
	page := handwritten(t, path)
	root := newRoot(&cmdutil.App{})
	fmt.Fprintf(page, "All client commands take %s.\n", strings.Join(globalFlags(root), ", "))
	for _, g := range append(groups, struct {
		title    string
		commands []string
	}{"The program:", []string{"version", "completion"}}) {
		fmt.Fprintf(page, "\n### %s\n\n| command | what it does | flags |\n|---|---|---|\n", strings.TrimSuffix(g.title, ":"))
		for _, name := range g.commands {
			c, _, err := root.Find([]string{name})
			if err != nil || c == root {
				continue
			}
			writeCommand(page, c)
		}
	}
	clitest.Golden(t, path, page.Bytes())
}

// globalFlags are the flags that all client commands share.
func globalFlags(root *cobra.Command) []string {
	c, _, _ := root.Find([]string{"status"})
	var names []string
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if isGlobal(f) && !f.Hidden {
			names = append(names, "`--"+f.Name+"`")
		}
	})
	return names
}

// isGlobal says whether AddGlobals has made the flag.
func isGlobal(f *pflag.Flag) bool {
	shared := (&cmdutil.App{}).AddGlobals(&cobra.Command{}).Flags().Lookup(f.Name)
	return shared != nil && shared.Usage == f.Usage
}

func writeCommand(page *bytes.Buffer, c *cobra.Command) {
	if c.Hidden {
		return
	}
	if c.HasSubCommands() && c.Name() != "completion" {
		if strings.Contains(c.Use, " ") { // it does something by itself
			writeRow(page, c)
		}
		for _, sub := range c.Commands() {
			writeCommand(page, sub)
		}
		return
	}
	writeRow(page, c)
}

func writeRow(page *bytes.Buffer, c *cobra.Command) {
	var flags []string
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !isGlobal(f) && !f.Hidden && f.Name != "help" {
			flags = append(flags, "`--"+f.Name+"`")
		}
	})
	names := "`" + strings.TrimPrefix(strings.TrimSuffix(c.UseLine(), " [flags]"), "latchkey ") + "`"
	for _, alias := range c.Aliases {
		names += ", `" + alias + "`"
	}
	if c.Name() == "server" {
		flags = []string{"etcd's; `latchkey server --help`"}
	}
	if c.Name() == "completion" {
		names = "`completion bash\\|zsh\\|fish`"
	}
	names = strings.ReplaceAll(strings.ReplaceAll(names, "\\|", "|"), "|", "\\|")
	fmt.Fprintf(page, "| %s | %s | %s |\n", names, c.Short, strings.Join(flags, " "))
}
