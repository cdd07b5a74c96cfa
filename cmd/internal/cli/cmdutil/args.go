package cmdutil

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// RunGroup is for commands that only have commands below them.
func RunGroup(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return c.Help()
	}
	var names []string
	for _, sub := range c.Commands() {
		if !sub.Hidden {
			names = append(names, sub.Name())
		}
	}
	if near, ok := Nearest(args[0], names); ok {
		return UsageErrorf("%s has no command %q, did you mean %q?", c.CommandPath(), args[0], near)
	}
	return UsageErrorf("%s has no command %q: %s --help lists them", c.CommandPath(), args[0], c.CommandPath())
}

// FlagError turns pflag's errors into ours: one line, with a suggestion.
func FlagError(c *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return UsageErrorf("%w: see %s --help", err, c.CommandPath())
	}
	if _, notNumber := strconv.ParseFloat(unknown.GetSpecifiedShortnames(), 64); notNumber == nil {
		return UsageErrorf("%w: put -- before a negative number", err)
	}
	var names []string
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	name := unknown.GetSpecifiedName()
	if near, ok := Nearest(name, names); ok && len(name) > 1 {
		return UsageErrorf("unknown flag --%s, did you mean --%s?", name, near)
	}
	return UsageErrorf("%w: see %s --help", err, c.CommandPath())
}

// Arguments returns a number of arguments in words.
func Arguments(n int) string {
	if n == 1 {
		return "1 argument"
	}
	return fmt.Sprintf("%d arguments", n)
}

// Exactly checks the arguments of a command against the names in its use line.
func Exactly(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) == len(names) {
			return nil
		}
		want := "no argument"
		if len(names) > 0 {
			want = strings.Join(names, " and ")
		}
		return UsageErrorf("%s takes %s, not %s: %s", c.CommandPath(), want, Arguments(len(args)), c.UseLine())
	}
}

// Between checks the number of arguments. A negative most means no limit.
func Between(least, most int) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < least || most >= 0 && len(args) > most {
			want := fmt.Sprintf("%d or %d", least, most)
			if most < 0 {
				want = fmt.Sprintf("at least %d", least)
			}
			return UsageErrorf("%s takes %s arguments, not %d: %s", c.CommandPath(), want, len(args), c.UseLine())
		}
		return nil
	}
}
