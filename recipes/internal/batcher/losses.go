package batcher

import (
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
)

// Losses counts the accepted items that were not committed, so that a flush can report them. The zero value has none. It
// is safe for concurrent use.
type Losses struct {
	mu       sync.Mutex // protects what follows
	total    int
	reported int   // the total when the last flush ended
	cause    error // of the first loss since then, or of the first uncertain one
}

// Add counts n items that have failed with err.
func (l *Losses) Add(n int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == l.reported || errors.Is(err, client.ErrUncertain) && !errors.Is(l.cause, client.ErrUncertain) {
		l.cause = err
	}
	l.total += n
}

// Report calls flush. Unless that fails, it returns an error if items were lost since the last Report that ended before
// this one began. Concurrent flushes thus all learn of a loss. items is the noun for them.
func (l *Losses) Report(items string, flush func() error) error {
	l.mu.Lock()
	known := l.reported
	l.mu.Unlock()
	if err := flush(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reported = l.total
	if l.total == known {
		return nil
	}
	return fmt.Errorf("%d of the accepted %s failed: %w", l.total-known, items, l.cause)
}
