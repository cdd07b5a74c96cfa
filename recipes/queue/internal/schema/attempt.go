package schema

import (
	"cmp"
	"strings"

	"github.com/latchkey-go/latchkey/internal/traceback"
)

const (
	// attemptsMax is how many failed attempts a History keeps.
	attemptsMax = 5
	// shortErrorMax limits the bytes of an error in a History or a Tally.
	shortErrorMax = 256
)

// Attempt is a failed attempt of a job.
type Attempt struct {
	Started int64 // ms since 1970
	Took    int64 // ms
	Worker  string
	Error   string
}

// History is a job's last failed attempts, oldest first and encoded. An error that repeats the previous one is left out.
type History string

// With returns the history with one more attempt.
func (h History) With(next Attempt) History {
	next.Error = ShortError(next.Error)
	attempts := append(h.Attempts(), next)
	var b []byte
	previous := ""
	for _, a := range attempts[max(0, len(attempts)-attemptsMax):] {
		if a.Error == previous {
			a.Error = ""
		} else {
			previous = a.Error
		}
		b = appendString(appendString(appendNumber(appendNumber(b, max(0, a.Started)), max(0, a.Took)), a.Worker), a.Error)
	}
	return History(b)
}

// Attempts decodes the history, up to any damage.
func (h History) Attempts() (attempts []Attempt) {
	previous := ""
	for r := (reader{rest: []byte(h)}); len(r.rest) > 0; {
		a := Attempt{Started: r.number(), Took: r.number(), Worker: r.string(), Error: cmp.Or(r.string(), previous)}
		if previous = a.Error; r.err == nil {
			attempts = append(attempts, a)
		}
	}
	return attempts
}

// ShortError returns the start of an error's text, without a traceback. It does not keep the whole text in memory.
func ShortError(text string) string {
	text = traceback.Strip(text)
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), shortErrorMax)], ""))
}
