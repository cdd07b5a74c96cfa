// Package errpattern decides which errors of users' code count as the same, for a queue's statistics and for the console.
package errpattern

import "regexp"

// variable matches a word with a digit, such as an ID, a port or a duration.
var variable = regexp.MustCompile(`\w*\d\w*`)

// Of returns a text that is equal for errors that differ only in numbers. It is empty only for an empty error.
func Of(text string) string { return variable.ReplaceAllLiteralString(text, "0") }
