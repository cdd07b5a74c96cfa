package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/term"
)

// TerminalOf returns the file behind w if that is a terminal.
func TerminalOf(w io.Writer) (*os.File, bool) {
	f, ok := w.(*os.File)
	return f, ok && isTerminal(f)
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// ReadsTerminal reports whether the standard input is a terminal.
func (a *App) ReadsTerminal() bool {
	f, ok := a.In.(*os.File)
	return ok && isTerminal(f)
}

// readSecret reads a line from a terminal without echo. It restores the terminal even if ctx ends first.
func readSecret(ctx context.Context, f *os.File) (string, error) {
	fd := int(f.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	secret, err := Await(ctx, func() ([]byte, error) { return term.ReadPassword(fd) })
	return string(secret), errors.Join(err, term.Restore(fd, before))
}

const (
	progressInterval = 250 * time.Millisecond
	eraseLine        = "\r\x1b[K"
)

// ShowProgress keeps one line on the standard error up to date with status and the elapsed time, if that is a terminal.
// stop erases the line.
func (a *App) ShowProgress(ctx context.Context, status func(context.Context) string) (stop func()) {
	if _, ok := TerminalOf(a.ErrOut); !ok {
		return func() {}
	}
	return drawProgress(ctx, a.ErrOut, status)
}

// ShowStep is ShowProgress for work of which only the name is known.
func (a *App) ShowStep(ctx context.Context, step string) (stop func()) {
	return a.ShowProgress(ctx, func(context.Context) string { return step })
}

func drawProgress(ctx context.Context, w io.Writer, status func(context.Context) string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	begin, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-ctx.Done():
				fmt.Fprint(w, eraseLine)
				return
			case <-time.After(progressInterval):
				fmt.Fprintf(w, "\r%s (%s)\x1b[K", status(ctx), time.Since(begin).Truncate(time.Second))
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// WarningsAboveProgress is Warnings for a command that calls ShowProgress. A warning replaces the progress line, which
// is then drawn below it.
func (a *App) WarningsAboveProgress() *slog.Logger {
	if _, ok := TerminalOf(a.ErrOut); !ok {
		return a.Warnings()
	}
	return warningsTo(lineEraser{a.Notes()})
}

// lineEraser erases a terminal's current line before each write.
type lineEraser struct{ to io.Writer }

func (w lineEraser) Write(line []byte) (int, error) {
	if _, err := io.WriteString(w.to, eraseLine+string(line)); err != nil {
		return 0, err
	}
	return len(line), nil
}

// WrittenBelow is a status for ShowProgress that counts the bytes written to the files below dir from now on.
func WrittenBelow(verb, dir string) func(context.Context) string {
	begin := time.Now()
	return func(context.Context) string {
		var size int64
		_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // files come and go meanwhile
			if err == nil && !info.IsDir() && info.ModTime().After(begin) {
				size += info.Size()
			}
			return nil
		})
		if size == 0 {
			return verb + ": reading"
		}
		return fmt.Sprintf("%s: %s written", verb, BytesOf(size))
	}
}
