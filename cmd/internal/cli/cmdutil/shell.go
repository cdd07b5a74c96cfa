package cmdutil

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// suggestedBytesMax limits an argument in a suggested command.
const suggestedBytesMax = 200

// Arg is an argument of a suggested command.
type Arg struct {
	Text        string
	Placeholder string // replaces a text that is too long, or that no shell can pass
}

func (arg Arg) isReplaced() bool {
	return len(arg.Text) > suggestedBytesMax || strings.ContainsRune(arg.Text, 0)
}

func (arg Arg) word() string {
	if arg.isReplaced() {
		return arg.Placeholder
	}
	return shellWord(arg.Text)
}

// Suggester writes command lines for the user.
type Suggester struct{ flags []string }

// Suggester returns a Suggester whose commands act on this run's cluster and namespace. Another one may have the same names.
func (a *App) Suggester() Suggester {
	var s Suggester
	if !slices.Equal(a.Endpoints, splitAtSpaces(a.defaultEndpoints())) {
		s.flags = append(s.flags, "--endpoints="+Arg{strings.Join(a.Endpoints, ","), "ENDPOINTS"}.word())
	}
	if a.namespace != "" || a.Getenv("LATCHKEY_NAMESPACE") != "" {
		s.flags = append(s.flags, "--namespace="+Arg{a.namespace, "PREFIX"}.word())
	}
	return s
}

// Suggest returns a command line that the user can copy into a shell. It is one line of printable text.
func (s Suggester) Suggest(subcommand string, args ...Arg) string {
	words := append([]string{"latchkey", subcommand}, s.flags...)
	looksLikeFlag := func(arg Arg) bool { return !arg.isReplaced() && strings.HasPrefix(arg.Text, "-") }
	if slices.ContainsFunc(args, looksLikeFlag) {
		words = append(words, "--")
	}
	for _, arg := range args {
		words = append(words, arg.word())
	}
	return strings.Join(words, " ")
}

// plainWord matches a text that no shell changes.
var plainWord = regexp.MustCompile(`^[\w./:+-]+$`)

// shellWord returns text as one word. A text with unprintable characters needs $'...', which some shells lack. They read
// another word then, but run nothing, because that form contains no quote.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	needsEscape := func(r rune) bool { return !strconv.IsPrint(r) || r == '\\' } // fish reads a backslash in quotes
	if utf8.ValidString(text) && !strings.ContainsFunc(text, needsEscape) {
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '\\' || b == '\'' {
			fmt.Fprintf(&escaped, `\%03o`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "$'" + escaped.String() + "'"
}
