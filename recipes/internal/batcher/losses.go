package batcher

import (
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
)

// Losses counts the accepted items that were not committed, so that a flush can report them. A flush cannot tell which
// items are its caller's, so a loss counts until it has been reported and a later commit has succeeded. The zero value has
// none. It is safe for concurrent use.
type Losses struct {
	mu        sync.Mutex // protects what follows
	total     int
	reported  int   // the total when the last flush ended
	recovered int   // the total when the last commit succeeded
	cause     error // of the first uncertain loss that counts, or else of the first since the last flush
	closed    bool
}

// Add counts n items that have failed with err.
func (l *Losses) Add(n int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	uncertain := l.total > min(l.reported, l.recovered) && errors.Is(l.cause, client.ErrUncertain)
	if !uncertain && (l.total == l.reported || errors.Is(err, client.ErrUncertain)) {
		l.cause = err
	}
	l.total += n
}

// Succeeded records a commit whose items are stored, or were duplicates.
func (l *Losses) Succeeded() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recovered = l.total
}

// Report calls flush. Unless that fails, it returns an error if items were lost since the last successful commit, or
// since the last report that ended before this one began. items is the noun for them.
func (l *Losses) Report(items string, flush func() error) error {
	return l.report(items, flush, true)
}

// Close is Report for closing. Only its first call repeats a loss, so that closing twice is no error.
func (l *Losses) Close(items string, flush func() error) error {
	l.mu.Lock()
	first := !l.closed
	l.closed = true
	l.mu.Unlock()
	return l.report(items, flush, first)
}

func (l *Losses) report(items string, flush func() error, repeat bool) error {
	l.mu.Lock()
	known := l.reported
	l.mu.Unlock()
	if err := flush(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reported = l.total
	if repeat {
		known = min(known, l.recovered)
	}
	if l.total == known {
		return nil
	}
	return fmt.Errorf("%d of the accepted %s failed: %w", l.total-known, items, l.cause)
}
