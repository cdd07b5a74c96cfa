package loglimit

import (
	"context"
	"fmt"
	"log/slog"
	"time"
)

// Limit returns a logger that passes its warnings and errors through the table to log. Attributes that log has already
// are not part of the subject.
func (t *Table) Limit(log *slog.Logger) *slog.Logger {
	switch log.Handler().(type) {
	case *limited, exempt:
		return log
	}
	return slog.New(&limited{Handler: log.Handler(), table: t})
}

// Unlimited undoes [Table.Limit], for changes of a state: limited, their last line might not be the current state.
func Unlimited(log *slog.Logger) *slog.Logger {
	if h, ok := log.Handler().(*limited); ok {
		return slog.New(h.Handler)
	}
	return log
}

// Fail logs a failure as a warning. Its recovery is logged if log comes from [Table.Limit].
func Fail(log *slog.Logger, f Failure, args ...any) {
	ctx := recordContext(f.Essential)
	h, ok := log.Handler().(*limited)
	if !ok || !h.Enabled(ctx, slog.LevelWarn) {
		log.WarnContext(ctx, f.Message, args...)
		return
	}
	r := slog.NewRecord(time.Now(), slog.LevelWarn, f.Message, 0)
	r.Add(args...)
	_ = h.handle(ctx, f, r) // as slog.Logger does
}

// Succeed records that what may fail with f has succeeded. While nothing fails, it costs one atomic load.
func Succeed(log *slog.Logger, f Failure) {
	if h, ok := log.Handler().(*limited); ok {
		h.table.succeed(f.Message, h.subject)
	}
}

// limited is the handler of [Table.Limit].
type limited struct {
	slog.Handler
	table   *Table
	subject string
}

func (h *limited) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return h.Handler.Handle(ctx, r)
	}
	return h.handle(ctx, Failure{Message: r.Message}, r)
}

func (h *limited) handle(ctx context.Context, f Failure, r slog.Record) error {
	if !h.table.add(f, h.subject, line{to: h.Handler, record: r, essential: IsEssential(ctx)}) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h *limited) WithAttrs(attrs []slog.Attr) slog.Handler {
	subject := h.subject
	for _, a := range attrs {
		subject += fmt.Sprintf("%s=%q ", a.Key, a.Value)
	}
	return &limited{Handler: h.Handler.WithAttrs(attrs), table: h.table, subject: subject}
}

func (h *limited) WithGroup(name string) slog.Handler {
	return &limited{Handler: h.Handler.WithGroup(name), table: h.table, subject: h.subject}
}

// Exempt returns a logger for a command that has a line for each job. No table limits it, and it omits the records that
// have the attribute "attempt", since the command reports attempts itself.
func Exempt(h slog.Handler) *slog.Logger { return slog.New(exempt{h}) }

// IsExempt reports whether log comes from [Exempt].
func IsExempt(log *slog.Logger) bool {
	_, is := log.Handler().(exempt)
	return is
}

type exempt struct{ slog.Handler }

func (h exempt) Handle(ctx context.Context, r slog.Record) error {
	omit := false
	r.Attrs(func(a slog.Attr) bool {
		omit = a.Key == "attempt"
		return !omit
	})
	if omit {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h exempt) WithAttrs(attrs []slog.Attr) slog.Handler { return exempt{h.Handler.WithAttrs(attrs)} }

func (h exempt) WithGroup(name string) slog.Handler { return exempt{h.Handler.WithGroup(name)} }
