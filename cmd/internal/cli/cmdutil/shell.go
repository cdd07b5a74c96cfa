package cmdutil

import (
	"fmt"
	"regexp"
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

// Suggest returns a command line that the user can copy into a shell. It is one line of printable text.
func Suggest(subcommand string, args ...Arg) string {
	command := "latchkey " + subcommand
	var words []string
	endsFlags := false
	for _, arg := range args {
		if len(arg.Text) > suggestedBytesMax || strings.ContainsRune(arg.Text, 0) {
			words = append(words, arg.Placeholder)
			continue
		}
		endsFlags = endsFlags || strings.HasPrefix(arg.Text, "-")
		words = append(words, shellWord(arg.Text))
	}
	if endsFlags {
		command += " --"
	}
	return command + " " + strings.Join(words, " ")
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
