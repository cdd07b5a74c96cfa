package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// logFileMode lets a group read a log file, and nobody else.
const logFileMode = 0o640

// newLogger returns the member's log, and what closes its files.
func (a *app) newLogger(o Options) (log *slog.Logger, closeFiles func() error, err error) {
	var outputs []io.Writer
	var files []*os.File
	closeFiles = func() error {
		var errs []error
		if len(files) > 0 {
			errs = append(errs, debug.SetCrashOutput(nil, debug.CrashOptions{}))
		}
		for _, f := range files {
			errs = append(errs, f.Close())
		}
		return errors.Join(errs...)
	}
	for _, name := range o.logOutput {
		switch name {
		case "stderr":
			outputs = append(outputs, a.ErrOut)
		case "stdout":
			outputs = append(outputs, a.Out)
		default:
			f, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, logFileMode)
			if err != nil {
				return nil, nil, errors.Join(fmt.Errorf("log-outputs: %w", err), closeFiles())
			}
			files = append(files, f)
			outputs = append(outputs, f)
		}
	}
	if len(files) > 0 {
		if err := debug.SetCrashOutput(files[0], debug.CrashOptions{}); err != nil { // a panic goes only to stderr otherwise
			return nil, nil, errors.Join(fmt.Errorf("log-outputs: %w", err), closeFiles())
		}
	}
	out := outputs[0]
	if len(outputs) > 1 {
		out = everywhere(outputs)
	}
	options := &slog.HandlerOptions{Level: o.logLevel}
	if o.logFormat == "json" {
		if o.logLikeEtcd {
			options.ReplaceAttr = asEtcdLogs
		}
		return slog.New(slog.NewJSONHandler(cmdutil.SafeJSON{To: out}, options)), closeFiles, nil
	}
	return slog.New(slog.NewTextHandler(out, options)), closeFiles, nil
}

// etcdTimeLayout is that of "ts" in etcd's logs.
const etcdTimeLayout = "2006-01-02T15:04:05.000000Z0700"

// asEtcdLogs gives an attribute the key and the format that it has in etcd's logs.
func asEtcdLogs(groups []string, a slog.Attr) slog.Attr {
	switch v := a.Value.Any().(type) {
	case time.Duration:
		return slog.String(a.Key, v.String())
	case slog.Level:
		return slog.String(a.Key, strings.ToLower(v.String()))
	case time.Time:
		if len(groups) == 0 && a.Key == slog.TimeKey {
			return slog.String("ts", v.Format(etcdTimeLayout))
		}
	}
	if a.Key == "err" {
		a.Key = "error"
	}
	return a
}

// everywhere writes to all outputs. Unlike io.MultiWriter it does not end with the first that
// fails: that one's disk is full is to be read in the others.
type everywhere []io.Writer

func (e everywhere) Write(line []byte) (int, error) {
	var errs []error
	for _, w := range e {
		_, err := w.Write(line)
		errs = append(errs, err)
	}
	return len(line), errors.Join(errs...)
}

// announce logs at any level that is set: whoever starts a member waits for
// this line. A handler's Handle does not look at the level, Enabled does.
func announce(ctx context.Context, log *slog.Logger, message string, attrs ...slog.Attr) {
	record := slog.NewRecord(time.Now(), slog.LevelInfo, message, 0)
	record.AddAttrs(attrs...)
	// A log that cannot be written is no reason to stop serving.
	_ = log.Handler().Handle(ctx, record)
}
