// Package logtest records a log, for a test to read or to wait for.
package logtest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
)

// Recorder is a writer that keeps its text. The zero value is empty. It is safe for concurrent use, also in a bubble,
// where a test calls synctest.Wait first to see what other goroutines are about to log.
type Recorder struct {
	mu      sync.Mutex // protects the fields below
	text    strings.Builder
	written chan struct{} // made by Await, closed by the next Write
}

// Logger returns a logger that records level and above in slog's text format. For another format, pass r to a handler.
func (r *Recorder) Logger(level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{Level: level}))
}

// Write appends p to the text. It never fails.
func (r *Recorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.written != nil {
		close(r.written)
		r.written = nil
	}
	return r.text.Write(p)
}

// String returns the text.
func (r *Recorder) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// Take returns the text, and empties the recorder.
func (r *Recorder) Take() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := r.text.String()
	r.text.Reset()
	return text
}

// Lines returns the lines that contain phrase, each with its newline.
func (r *Recorder) Lines(phrase string) []string {
	var found []string
	for line := range strings.Lines(r.String()) {
		if strings.Contains(line, phrase) {
			found = append(found, line)
		}
	}
	return found
}

// Await waits until the text contains phrase. If ctx ends first, it returns an error that includes the text.
func (r *Recorder) Await(ctx context.Context, phrase string) error {
	for {
		written := r.nextWrite() // before reading the text, so that no write is missed
		if strings.Contains(r.String(), phrase) {
			return nil
		}
		select {
		case <-written:
		case <-ctx.Done():
			return fmt.Errorf("%q is not in the log: %w\n%s", phrase, ctx.Err(), r)
		}
	}
}

// nextWrite returns a channel that the next Write closes.
func (r *Recorder) nextWrite() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.written == nil {
		r.written = make(chan struct{})
	}
	return r.written
}
