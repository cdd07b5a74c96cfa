package recipes

import (
	"regexp"
	"strings"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

var (
	// plainPath matches a path in which no character has a meaning to a shell.
	plainPath = regexp.MustCompile(`^[\w./@%+=:,[:^ascii:]-]+$`)
	// shellToken matches an escaped character, a string in quotes, or the placeholder.
	shellToken = regexp.MustCompile(`(?s)\\.|'[^']*'|"(?:[^"\\]|\\.)*"|\{\}`)
	// quotedPlaceholders are whole words, also inside a command substitution.
	quotedPlaceholders = strings.NewReplacer(`"{}"`, `{}`, `'{}'`, `{}`)
)

// checkScript returns the script of --check for a path, which the shell also gets as $1.
//
// A plain path is inserted as text, so it arrives through any number of shells. The shell inserts any other itself. That
// is refused inside a quoted command, which another shell would split.
func checkScript(check, path string) (string, error) {
	if !strings.Contains(check, "{}") { // a check without the path would accept anything, by looking at the old file
		check += " {}"
	}
	if plainPath.MatchString(path) {
		return strings.ReplaceAll(check, "{}", path), nil
	}
	var err error
	script := shellToken.ReplaceAllStringFunc(quotedPlaceholders.Replace(check), func(token string) string {
		quote := token[:1]
		switch {
		case !strings.Contains(token, "{}"):
			return token
		case token == "{}", quote == `"` && (strings.Contains(token, "$(") || strings.Contains(token, "`")):
			return strings.ReplaceAll(token, "{}", `"$1"`)
		case strings.ContainsAny(token, " \t\n"):
			err = cmdutil.UsageErrorf(`--check has {} inside %s, where the path %q would be split or expanded; `+
				`pass it as an argument, as in sh -c 'COMMAND "$1"' sh {}`, token, path)
		}
		return strings.ReplaceAll(token, "{}", quote+`"$1"`+quote)
	})
	return script, err
}
