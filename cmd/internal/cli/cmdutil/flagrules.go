package cmdutil

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// CheckFlags has two rules for all commands: no number or duration is negative, and none is 0 unless that is its default.
// These are the exceptions and additions. An entry is "--flag" for every command, or "command --flag" for one.
var (
	mayBeNegative = []string{"elect --priority", "counter set --from", "snapshot restore --quota-backend-bytes"}
	// negativeIsZero are the flags that a script computes as the time left until a deadline, and a limit where 0 is none.
	negativeIsZero = []string{"--wait", "--grace", "--drain", "--snooze", "get --limit"}
	mayBeZero      = []string{
		"--timeout", "--wait", "--drain", "--grace", "--snooze", "--limit", "--keep-lost", "--bump-revision", "gateway start --retry-delay",
	}
	// needsValue are the flags that select something or add a guarantee. Their default, such as an unset shell variable
	// gives, would silently do neither.
	needsValue = []string{
		"--state", "--error", "--since", "--after", "--unique", "--durable", "--dedup-id", "--tenant",
		"queue list --group", "queue dead --group", "queue redrive --group", "queue purge --group", "topic sub --group",
		"queue list --until", "queue dead --until", "queue redrive --until", "queue purge --until",
		"locks break --token", "elect step-down --to", "render --check", "queue work --attempts",
	}
	// contradictions are pairs of flags of which only one can take effect.
	contradictions = [][2]string{{"try", "wait"}, {"purge", "limit"}, {"count", "limit"}, {"keys-only", "print-value-only"}}
)

var numericType = regexp.MustCompile(`^(u?int\d*|float\d+|duration|size)$`)

// CheckFlags refuses the values that cannot take effect, and sets those of negativeIsZero to 0.
// command is the path below the program, such as "queue push".
func CheckFlags(command string, flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) { err = cmp.Or(err, checkFlag(command, f)) })
	for _, pair := range contradictions {
		if err == nil && isOn(flags.Lookup(pair[0])) && isOn(flags.Lookup(pair[1])) {
			err = UsageErrorf("--%s and --%s contradict each other", pair[0], pair[1])
		}
	}
	return err
}

func checkFlag(command string, f *pflag.Flag) error {
	in := func(list []string) bool {
		return slices.Contains(list, "--"+f.Name) || slices.Contains(list, command+" --"+f.Name)
	}
	switch value := f.Value.String(); {
	case value == "" && in(needsValue):
		return UsageErrorf("--%s is empty: give a value, or leave the flag out", f.Name)
	case !numericType.MatchString(f.Value.Type()), in(mayBeNegative):
		return nil
	case value == "NaN":
		return UsageErrorf("--%s NaN is not a number", f.Name)
	case strings.HasPrefix(value, "-") && in(negativeIsZero):
		return f.Value.Set("0")
	case strings.HasPrefix(value, "-"):
		return UsageErrorf("--%s %s is negative", f.Name, value)
	case !isZero(value), in(mayBeZero), isZero(f.DefValue) && !in(needsValue):
		return nil
	case strings.Contains(f.Value.Type(), "int"):
		return UsageErrorf("--%s 0: at least 1 is required", f.Name)
	}
	return UsageErrorf("--%s 0: more than 0 is required", f.Name)
}

func isZero(number string) bool { return number == "0" || number == "0s" }

// isOn reports whether a flag exists and was given with a value other than false, 0 or the empty string. In a text flag,
// "false" and "0" are values like any other.
func isOn(f *pflag.Flag) bool {
	if f == nil || !f.Changed {
		return false
	}
	value := f.Value.String()
	if f.Value.Type() == "string" {
		return value != ""
	}
	return value != "" && value != "false" && !isZero(value)
}

// RefuseFlags returns an error if one of the named flags is on. when completes "--flag has no effect".
func RefuseFlags(flags *pflag.FlagSet, when string, names ...string) error {
	for _, name := range names {
		if isOn(flags.Lookup(name)) {
			return UsageErrorf("--%s has no effect %s", name, when)
		}
	}
	return nil
}
