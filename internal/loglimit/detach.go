package loglimit

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// backlogMax limits the records that wait for a detached handler. Further ones are dropped and counted.
const backlogMax = 1000

// Detach returns a logger for code that must not block, since a handler may wait for a full pipe or call the client. Its
// records are passed to log in order, on a goroutine that ends when none is waiting. start runs that goroutine; if it
// refuses, the caller writes.
func Detach(log *slog.Logger, start func(func()) bool) *slog.Logger {
	return slog.New(detached{log.Handler(), &backlog{root: log.Handler(), start: start}})
}

// detached is the handler of [Detach].
type detached struct {
	slog.Handler
	backlog *backlog
}

func (h detached) Handle(ctx context.Context, r slog.Record) error {
	b := h.backlog
	first := b.add(line{to: h.Handler, record: r.Clone(), essential: IsEssential(ctx)})
	if first && !b.start(b.drain) {
		b.drain()
	}
	return nil
}

func (h detached) WithAttrs(attrs []slog.Attr) slog.Handler {
	return detached{h.Handler.WithAttrs(attrs), h.backlog}
}

func (h detached) WithGroup(name string) slog.Handler {
	return detached{h.Handler.WithGroup(name), h.backlog}
}

// backlog has the records that are not written yet.
type backlog struct {
	root  slog.Handler
	start func(func()) bool

	mu       sync.Mutex // protects what follows
	lines    []line
	dropped  int
	draining bool
}

// add keeps or drops a line, and reports whether drain must be called.
func (b *backlog) add(l line) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.lines) < backlogMax {
		b.lines = append(b.lines, l)
	} else {
		b.dropped++
	}
	idle := !b.draining
	b.draining = true
	return idle
}

func (b *backlog) drain() {
	for lines := b.take(); len(lines) > 0; lines = b.take() {
		write(lines)
	}
}

// take removes and returns the waiting lines. If there are none, draining has ended.
func (b *backlog) take() []line {
	b.mu.Lock()
	defer b.mu.Unlock()
	lines := b.lines
	if b.dropped > 0 {
		r := slog.NewRecord(time.Now(), slog.LevelWarn, "dropped records because the log is too slow", 0)
		r.AddAttrs(slog.Int("count", b.dropped))
		lines = append(lines, line{to: b.root, record: r})
	}
	b.lines = nil
	b.dropped = 0
	b.draining = len(lines) > 0
	return lines
}
