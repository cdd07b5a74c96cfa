package server

import (
	"context"
	"log/slog"
)

// errorLog is the handler of a member without Config.Logger. It passes on errors alone.
type errorLog struct{ slog.Handler }

func (h errorLog) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError && h.Handler.Enabled(ctx, level)
}

func (h errorLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return errorLog{h.Handler.WithAttrs(attrs)}
}

func (h errorLog) WithGroup(name string) slog.Handler { return errorLog{h.Handler.WithGroup(name)} }

// clientLogger returns the logger of the member's own client: Config.Logger, or nil for the client's default.
func (s *server) clientLogger() *slog.Logger {
	if _, isDefault := s.log.Handler().(errorLog); isDefault {
		return nil
	}
	return s.log
}
