package cmdutil

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// logBytesMax is how far the reader of a Log may fall behind.
	logBytesMax = 4 << 20
	// logLag is how long a write waits for its bytes to be written, which keeps them in order with other output.
	logLag = 250 * time.Millisecond
)

// Log is a writer that never fails and waits for a bounded time, so that the standard error holds up no work. What
// its destination refuses, or has not taken while logBytesMax are waiting, is dropped. It is safe for concurrent use.
//
// A goroutine writes while there is something to write. A write cannot be cancelled portably, so if the destination
// has stalled, that goroutine remains until the process exits.
type Log struct {
	to io.Writer

	mu       sync.Mutex    // protects what follows
	queue    [][]byte      // the first is being written
	bytes    int           // in queue
	since    time.Time     // when the write of the first began
	progress chan struct{} // closed and replaced after each write
	behind   bool          // a write has waited for logLag, so none does until the queue is empty
	dropping bool          // bytes were dropped, and the destination has not caught up since
}

// NewLog returns a Log.
func NewLog(to io.Writer) *Log {
	return &Log{to: to, progress: make(chan struct{})}
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	hasRoom := func() bool { return l.bytes < logBytesMax }
	if !l.dropping {
		l.await(time.Now().Add(stalledWrite), hasRoom)
	}
	if !hasRoom() {
		l.dropping = true
		return len(p), nil
	}
	l.queue = append(l.queue, bytes.Clone(p))
	l.bytes += len(p)
	if len(l.queue) == 1 {
		l.since = time.Now()
		go l.writeQueue()
	}
	if !l.behind {
		l.behind = !l.await(time.Now().Add(logLag), l.empty)
	}
	return len(p), nil
}

// Flush gives the destination until a second after its current write began to take what is waiting.
func (l *Log) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.await(l.since.Add(stalledWrite), l.empty)
}

// Wait returns when nothing is waiting to be written, or giveUp is closed.
func (l *Log) Wait(giveUp <-chan struct{}) {
	for {
		l.mu.Lock()
		empty, progress := l.empty(), l.progress
		l.mu.Unlock()
		if empty {
			return
		}
		select {
		case <-progress:
		case <-giveUp:
			return
		}
	}
}

func (l *Log) empty() bool { return len(l.queue) == 0 }

// await reports whether done becomes true by the deadline. The caller holds mu, which is released while it waits.
func (l *Log) await(deadline time.Time, done func() bool) bool {
	for !done() && time.Now().Before(deadline) {
		progress := l.progress
		l.mu.Unlock()
		select {
		case <-progress:
		case <-time.After(time.Until(deadline)):
		}
		l.mu.Lock()
	}
	return done()
}

// writeQueue writes until the queue is empty.
func (l *Log) writeQueue() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !l.empty() {
		next := l.queue[0]
		l.mu.Unlock()
		_, _ = l.to.Write(next) // there is nowhere to report a failure
		l.mu.Lock()
		l.queue[0] = nil
		l.queue = l.queue[1:]
		l.bytes -= len(next)
		l.since = time.Now()
		close(l.progress)
		l.progress = make(chan struct{})
	}
	l.behind = false
	l.dropping = false
}
