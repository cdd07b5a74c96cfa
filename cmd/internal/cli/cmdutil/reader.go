package cmdutil

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// WritesToPipe reports whether the standard output is a pipe or a socket, which another process reads.
func (a *App) WritesToPipe() bool {
	_, ok := a.outputPipe()
	return ok
}

func (a *App) outputPipe() (*os.File, bool) {
	f, ok := a.Out.(*os.File)
	if !ok {
		return nil, false
	}
	info, err := f.Stat()
	return f, err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// EndWithReader stops the run as SIGPIPE would when the standard output loses its reader, until release is called. It
// is for commands that stream, which would otherwise notice only at their next write. release may be called again.
func (a *App) EndWithReader() (release func()) {
	return a.OnReaderGone(func() { a.Signals.Stop(syscall.SIGPIPE) })
}

// OnReaderGone calls gone when the standard output loses its reader, until release is called.
func (a *App) OnReaderGone(gone func()) (release func()) {
	pipe, ok := a.outputPipe()
	if !ok {
		return func() {}
	}
	return onReaderGone(pipe, gone)
}

// IsBrokenPipe reports whether err is that of a write to a standard stream that has no reader.
func IsBrokenPipe(err error) bool {
	var failed *fs.PathError
	return errors.As(err, &failed) && errors.Is(failed, syscall.EPIPE)
}
