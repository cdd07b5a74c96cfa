package console

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// start is a position in a topic as a visitor has typed it.
type start struct {
	pubsub.Start
	words     string        // for a question
	latest    bool          // it moves as messages arrive
	after     pubsub.Offset // if it is an offset or a revision
	ofMessage bool          // it is an offset
}

// parseStart reads a position. It refuses a bare number, which could be minutes or a revision.
func parseStart(typed string) (start, error) {
	text := strings.ToLower(searchText(typed))
	switch text {
	case "earliest":
		return start{Start: pubsub.Earliest(), words: "the oldest retained message"}, nil
	case "latest":
		return start{Start: pubsub.Latest(), words: "the end of the topic", latest: true}, nil
	}
	refuse := func(format string, args ...any) (start, error) {
		return start{}, fmt.Errorf("%w: position %q %s", errInput, shorten(typed), fmt.Sprintf(format, args...))
	}
	number, isRevision := strings.CutPrefix(text, "revision ")
	if offset, err := pubsub.ParseOffset(number); err == nil {
		if isRevision == strings.Contains(number, ".") {
			return refuse("is ambiguous; write an age such as %[1]dm, an offset such as %[1]d.0, or revision %[1]d", offset.Revision)
		}
		words := "just after offset " + offset.String()
		if isRevision {
			words = "just after " + position(offset)
		}
		return start{Start: pubsub.After(offset), words: words, after: offset, ofMessage: !isRevision}, nil
	}
	at, err := time.Parse(time.RFC3339, strings.ToUpper(text))
	if age, ageErr := time.ParseDuration(text); ageErr == nil && text[0] != '+' {
		at, err = time.Now().Add(-age.Abs()), nil
	}
	switch {
	case err != nil:
		return refuse("is not earliest, latest, an age such as 15m or 48h, an offset such as 71.0, or a time such as 2006-01-02T15:04:05Z")
	case at.After(time.Now()):
		return refuse("is in the future")
	}
	return start{Start: pubsub.Since(at), words: "the messages since " + utc(at)}, nil
}

// startAt begins with the message at an offset.
func startAt(o pubsub.Offset) pubsub.Start {
	if o.Index == 0 {
		return pubsub.After(pubsub.Offset{Revision: o.Revision - 1, Index: math.MaxUint64})
	}
	return pubsub.After(pubsub.Offset{Revision: o.Revision, Index: o.Index - 1})
}

// parseOffset reads the offset of one message.
func parseOffset(text string) (pubsub.Offset, error) {
	offset, err := pubsub.ParseOffset(searchText(text))
	if err != nil || offset.Index == math.MaxUint64 {
		return offset, fmt.Errorf("%w: %q is not an offset such as 71.0", errInput, shorten(text))
	}
	return offset, nil
}

// position writes a cursor's offset as parseStart reads it.
func position(o pubsub.Offset) string {
	switch {
	case o == pubsub.Offset{}:
		return "–"
	case o.Index == math.MaxUint64:
		return fmt.Sprintf("revision %d", o.Revision)
	}
	return o.String()
}
