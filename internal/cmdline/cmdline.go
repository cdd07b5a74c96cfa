// Package cmdline writes the commands that logs and reports suggest, so that an operator can paste them into a POSIX shell.
package cmdline

import (
	"regexp"
	"slices"
	"strings"
)

// plain matches a word that no shell changes.
var plain = regexp.MustCompile(`^[\w./:@,+-]+$`)

// Latchkey returns the line that runs a command, such as "queue bury", with arguments. namespace may be empty.
func Latchkey(namespace, command string, args ...string) string {
	words := []string{"latchkey", command}
	if namespace != "" {
		words = append(words, Flag("namespace", namespace))
	}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = append(words, "--")
	}
	for _, arg := range args {
		words = append(words, quote(arg))
	}
	return strings.Join(words, " ")
}

// Flag returns a flag with its value as one word, which can follow the name in the command of [Latchkey].
func Flag(name, value string) string { return "--" + name + "=" + quote(value) }

func quote(word string) string {
	if plain.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
