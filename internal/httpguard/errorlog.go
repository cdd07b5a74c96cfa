package httpguard

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// ErrorLog returns an http.Server's ErrorLog that writes to logger. A panic that the server has recovered from is an error
// with the attributes "panic" and "stack". The other messages, mostly about misbehaving clients, have the given level.
func ErrorLog(logger *slog.Logger, level slog.Level) *log.Logger {
	return log.New(errorWriter{logger, level}, "", 0)
}

// panicPrefixes begin the messages of net/http about a panic. The client's address, the value and the stack follow.
var panicPrefixes = []string{"http: panic serving ", "http2: panic serving "}

// errorWriter gets one message in each Write.
type errorWriter struct {
	logger *slog.Logger
	level  slog.Level
}

func (w errorWriter) Write(p []byte) (int, error) {
	message := strings.TrimSuffix(string(p), "\n")
	for _, prefix := range panicPrefixes {
		if rest, ok := strings.CutPrefix(message, prefix); ok {
			w.logPanic(rest)
			return len(p), nil
		}
	}
	w.logger.Log(context.Background(), w.level, message)
	return len(p), nil
}

func (w errorWriter) logPanic(report string) {
	from, report, _ := strings.Cut(report, ": ")
	value, stack, _ := strings.Cut(report, "\n")
	w.logger.Error("panic serving an HTTP client", "from", from, "panic", value, "stack", stack)
}
