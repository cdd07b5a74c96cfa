package cmdutil

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// selectingWords are the words of use lines for the arguments that narrow what a command applies to.
var selectingWords = []string{"[QUEUE]", "[GROUP]", "[ID]", "[ID]...", "ID...", "[OFFSET]...", "OFFSET..."}

// CheckArgs refuses an empty argument, such as an unset shell variable gives, for one of the selectingWords.
func CheckArgs(c *cobra.Command, args []string) error {
	words := strings.Fields(c.Use)[1:]
	if len(words) == 0 {
		return nil
	}
	for i, arg := range args {
		word := words[min(i, len(words)-1)] // the last one may repeat
		if arg == "" && slices.Contains(selectingWords, word) {
			return UsageErrorf("%s is empty: %s", strings.Trim(word, "[]."), c.UseLine())
		}
	}
	return nil
}

// CheckSelection is for a command that changes what its arguments name, what its selectors select, or with --all
// everything. It requires exactly one of the three, so that a script's empty list never means everything. Only --count,
// which changes nothing, needs none. named is the number of such arguments, and what describes one, as in "an ID".
func CheckSelection(c *cobra.Command, what string, named int, selectors ...string) error {
	flags := c.Flags()
	if named > 0 {
		return RefuseBeside(flags, what+" argument", append([]string{"all"}, selectors...)...)
	}
	if isOn(flags.Lookup("all")) {
		return RefuseBeside(flags, "--all", selectors...)
	}
	if slices.ContainsFunc(selectors, flags.Changed) || isOn(flags.Lookup("count")) {
		return nil
	}
	choices := what
	for _, name := range selectors {
		if flags.Lookup(name) != nil {
			choices += ", --" + name
		}
	}
	return UsageErrorf("nothing is selected: %s needs %s or --all", c.CommandPath(), choices)
}

// RefuseBeside returns an error if one of the named flags is on, because it contradicts other.
func RefuseBeside(flags *pflag.FlagSet, other string, names ...string) error {
	for _, name := range names {
		if isOn(flags.Lookup(name)) {
			return UsageErrorf("--%s and %s contradict each other", name, other)
		}
	}
	return nil
}
