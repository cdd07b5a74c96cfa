// Package traceback joins, splits and shortens the stored text of a failure that has the traceback of a handler in
// another process.
package traceback

import (
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// heading precedes the traceback in the stored text of a failure.
	heading = "\n\nTraceback of the handler:\n"
	// ellipsis stands for what [Cut] has left out.
	ellipsis = "…"
	// lineShare is the part of its limit that [Cut] allows one line of a traceback.
	lineShare = 16
)

// FailureBytesMax is how much of a failure's text a job or a dead letter keeps.
const FailureBytesMax = 4 << 10

// Failure is the error of a handler in another process. Like a panic, it is stored with its traceback.
type Failure struct {
	Message   string
	Traceback string // may be empty
}

// Error returns the text that is stored.
func (f *Failure) Error() string {
	if f.Traceback == "" {
		return f.Message
	}
	return f.Message + heading + f.Traceback
}

// ParseFailure splits the stored text of an error. That of any other error than a [Failure] is all message.
func ParseFailure(stored string) Failure {
	message, trace, _ := strings.Cut(stored, heading)
	return Failure{Message: message, Traceback: trace}
}

// Strip returns an error's text without its traceback, for a log, a list or statistics.
func Strip(stored string) string { return ParseFailure(stored).Message }

// Cut returns at most limit bytes of an error's text. The limit is at least 256.
//
// A text without a traceback keeps its start. A failure keeps the start of its message and both ends of its traceback,
// because the failing line is first in Node and last in Python.
func Cut(stored string, limit int) string {
	if len(stored) <= limit {
		return stored
	}
	f := ParseFailure(stored)
	if f.Traceback == "" {
		return stored[:limit]
	}
	var lines []string
	for line := range strings.SplitSeq(strings.TrimRight(f.Traceback, "\n"), "\n") {
		if !strings.Contains(f.Message, line) { // a traceback repeats the message, which may have many lines
			lines = append(lines, shorten(line, limit/lineShare))
		}
	}
	f.Message = shorten(f.Message, limit/4)
	f.Traceback = strings.Join(ends(lines, limit-len(f.Message)-len(heading)), "\n")
	return f.Error()
}

// shorten returns at most limit bytes of text, and marks a cut.
func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return layout.TruncateText(text, limit-len(ellipsis)) + ellipsis
}

// ends returns as many of the first and last lines as fit into room bytes, with their line breaks.
func ends(lines []string, room int) []string {
	room -= len(ellipsis)
	head, tail := 0, len(lines)
	for head < tail {
		if head < len(lines)-tail {
			room -= len(lines[head]) + 1
			if room < 0 {
				break
			}
			head++
		} else {
			room -= len(lines[tail-1]) + 1
			if room < 0 {
				break
			}
			tail--
		}
	}
	if head == tail {
		return lines
	}
	return slices.Concat(lines[:head], []string{ellipsis}, lines[tail:])
}
