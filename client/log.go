package client

import (
	"context"
	"log/slog"
	"os"
	"slices"

	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// Logger returns Config.Logger, or its default.
func (c *Client) Logger() *slog.Logger { return c.core.cfg.Logger }

// logLimits returns the table that limits the warnings of the client and its recipes, which get it from [Local].
func (co *core) logLimits() *loglimit.Table { return local[loglimit.Table](&co.locals) }

// defaultHandler passes warnings and errors to the logger that is slog.Default at the time of the record.
type defaultHandler struct {
	// derive adds the attributes and groups of the logger. It is nil if there are none.
	derive func(slog.Handler) slog.Handler
}

// forwardedKey marks the context of a record that a defaultHandler has passed on.
type forwardedKey struct{}

// target returns where a record goes, and its context there. A program may have made a client's logger the default one,
// so a record that comes back goes to the standard error.
func (defaultHandler) target(ctx context.Context) (context.Context, slog.Handler) {
	if ctx.Value(forwardedKey{}) != nil {
		return ctx, slog.NewTextHandler(os.Stderr, nil)
	}
	return context.WithValue(ctx, forwardedKey{}, true), slog.Default().Handler()
}

func (h defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if level < slog.LevelWarn {
		return false
	}
	ctx, to := h.target(ctx)
	return to.Enabled(ctx, level)
}

func (h defaultHandler) Handle(ctx context.Context, r slog.Record) error {
	ctx, to := h.target(ctx)
	return h.apply(to).Handle(ctx, r)
}

func (h defaultHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return defaultHandler{func(to slog.Handler) slog.Handler { return h.apply(to).WithAttrs(slices.Clone(attrs)) }}
}

func (h defaultHandler) WithGroup(name string) slog.Handler {
	return defaultHandler{func(to slog.Handler) slog.Handler { return h.apply(to).WithGroup(name) }}
}

func (h defaultHandler) apply(to slog.Handler) slog.Handler {
	if h.derive == nil {
		return to
	}
	return h.derive(to)
}
