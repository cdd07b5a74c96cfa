package sampler

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// A crash loop is at least loopFailures failures within loopWindow, of which the first and the last are loopSpan apart.
// Processes that fail together are therefore no loop. It ends after loopPause without a failure.
const (
	loopFailures = 3
	loopSpan     = time.Minute
	loopWindow   = 2 * time.Minute
	loopPause    = 75 * time.Second
)

// failure is the end of a leader or an instance by a crash or an error.
type failure struct {
	subject  subject
	revision client.Revision // no later than the failure
	text     string          // empty after a crash
	seen     time.Time       // of the scan that found it
}

// failures is what is remembered about those of one election or service.
type failures struct {
	recent []failure // within loopWindow of the last, oldest first, at most one for each scan
	last   failure
	// replaced is set if a leader or instance was seen after the last failure.
	replaced bool
}

func (f *failures) add(next failure) {
	if !next.seen.Equal(f.last.seen) {
		f.recent = append(f.recent, next)
	}
	f.recent = slices.DeleteFunc(f.recent, func(old failure) bool { return next.seen.Sub(old.seen) > loopWindow })
	f.last = next
	f.replaced = false
}

// expire drops the failures that are too old, and reports whether none is left.
func (f *failures) expire(now time.Time) bool {
	if now.Sub(f.last.seen) > loopPause {
		f.recent = nil
	}
	return len(f.recent) == 0 && (f.replaced || now.Sub(f.last.seen) > lostSpan)
}

// looping reports whether the processes keep failing. up has the instances of a service, oldest first: one that has
// outlived the recent failures keeps the service available.
func (f *failures) looping(up []registration) bool {
	if len(f.recent) < loopFailures {
		return false
	}
	first := f.recent[0]
	if len(up) > 0 && up[0].created <= first.revision {
		return false
	}
	return f.last.seen.Sub(first.seen) >= loopSpan
}
