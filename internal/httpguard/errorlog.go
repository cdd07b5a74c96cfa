package httpguard

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// ErrorLog returns an http.Server's ErrorLog that writes to logger. A panic that the server has recovered from is an error
// with the attributes "panic" and "stack". The other messages, mostly about misbehaving clients, have the given level.
// All failed TLS handshakes have one message, so that the logger can limit them.
func ErrorLog(logger *slog.Logger, level slog.Level) *log.Logger {
	return log.New(errorWriter{logger, level}, "", 0)
}

// panicPrefixes begin the messages of net/http about a panic. The client's address, the value and the stack follow.
var panicPrefixes = []string{"http: panic serving ", "http2: panic serving "}

// handshakePrefix begins the message of net/http about a failed TLS handshake. The client's address and the cause follow.
const handshakePrefix = "http: TLS handshake error from "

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
	if rest, ok := strings.CutPrefix(message, handshakePrefix); ok {
		w.logHandshake(rest)
		return len(p), nil
	}
	w.logger.Log(context.Background(), w.level, message)
	return len(p), nil
}

func (w errorWriter) logHandshake(report string) {
	from, cause, _ := strings.Cut(report, ": ")
	level := w.level
	if cause == "EOF" || strings.HasSuffix(cause, "connection reset by peer") { // a TCP probe, or a canceled call
		level = slog.LevelDebug
	}
	w.logger.Log(context.Background(), level, "a TLS handshake failed", "from", from, "error", cause)
}

func (w errorWriter) logPanic(report string) {
	from, report, _ := strings.Cut(report, ": ")
	value, stack, _ := strings.Cut(report, "\n")
	w.logger.Error("panic serving an HTTP client", "from", from, "panic", value, "stack", stack)
}
