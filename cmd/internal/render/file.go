package render

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

var errHung = fmt.Errorf("it has not ended after %v", commandTimeout)

// candidateName matches ".FILE.PID.new".
var candidateName = regexp.MustCompile(`^\.(.+)\.\d+\.new$`)

// resolve follows symbolic links, also to a file that does not exist yet. Then old is nil.
func resolve(out string) (path string, old fs.FileInfo, err error) {
	if old, err = os.Stat(out); err != nil && !errors.Is(err, fs.ErrNotExist) { // such as a loop of links
		return "", nil, err
	}
	if old != nil && !old.Mode().IsRegular() {
		return "", nil, fmt.Errorf("%s is not a regular file", out)
	}
	if path, err = locate(out); err != nil {
		return "", nil, err
	}
	target, err := os.Readlink(out)
	switch {
	case err != nil: // it is no link
		return path, old, nil
	case filepath.IsAbs(target):
		return resolve(target)
	}
	return resolve(filepath.Dir(path) + string(filepath.Separator) + target)
}

// locate returns an absolute path in which only the last element may be a link.
func locate(out string) (string, error) {
	dir, name := filepath.Split(out)
	dir, err := filepath.EvalSymlinks(dir + ".")
	if err != nil {
		return "", fmt.Errorf("directory of %s: %w", out, err)
	}
	return filepath.Abs(filepath.Join(dir, name))
}

// openFile returns the file at out, as it is now.
func openFile(out string) (*file, error) {
	link, err := locate(out)
	if err != nil {
		return nil, err
	}
	path, old, err := resolve(out)
	if err != nil {
		return nil, err
	}
	rights, err := rightsOf(path, old)
	return &file{path: path, link: link, exists: old != nil, rights: rights}, err
}

// file is the output file during one update.
type file struct {
	path   string
	link   string // under which programs use it, if that is not path
	exists bool
	rights *rights // nil for those of a new file
	check  func(ctx context.Context, candidate string) error
	reload func(ctx context.Context) error
}

// beside returns a name in the file's directory that patterns such as conf.d/* and *.conf do not match.
func (f *file) beside(suffix string) string {
	return filepath.Join(filepath.Dir(f.path), "."+filepath.Base(f.path)+suffix)
}

// companion returns a file beside this one, which only its owner can read.
func (f *file) companion(suffix string) *file {
	return &file{path: f.beside(suffix), rights: f.rights.ownerOnly()}
}

// candidate is the name under which this process writes the next content.
func (f *file) candidate() string { return f.beside(fmt.Sprintf(".%d.new", os.Getpid())) }

// marker is the name of the file that exists while a reload is due.
func (f *file) marker() string { return f.beside(".reload") }

// replace makes text the file's content, if it differs and passes the check.
func (f *file) replace(ctx context.Context, text []byte) (changed bool, err error) {
	f.removeAbandoned()
	if current, err := os.ReadFile(f.path); err == nil && bytes.Equal(current, text) {
		return false, nil
	}
	candidate := f.candidate()
	remove := func() { _ = os.Remove(candidate) } // it may not exist
	remove()                                      // an earlier process with this id may have crashed
	defer remove()
	if err := f.write(candidate, text); err != nil {
		return false, err
	}
	if f.check != nil {
		if err := f.runCheck(ctx, candidate); err != nil {
			return false, fmt.Errorf("the check failed: %w", err)
		}
	}
	if f.reload != nil {
		// It needs no sync: after a power failure, the program that it would reload starts again and reads the file.
		if err := os.WriteFile(f.marker(), nil, 0o644); err != nil {
			return false, err
		}
	}
	err = os.Rename(candidate, f.path)
	if errors.Is(err, syscall.EBUSY) {
		return false, fmt.Errorf("%w: a mounted file cannot be replaced; mount its directory instead", err)
	}
	return err == nil, err
}

func (f *file) runCheck(ctx context.Context, candidate string) error {
	path, remove, err := f.alias(candidate)
	if err != nil {
		return err
	}
	defer remove()
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, errHung)
	defer cancel()
	return f.check(ctx, path)
}

// removeAbandoned removes the candidates that killed processes have left. It goes by their age, because a process that
// still checks one may be in another container.
func (f *file) removeAbandoned() {
	entries, _ := os.ReadDir(filepath.Dir(f.path)) // a candidate that stays does no harm
	for _, entry := range entries {
		if match := candidateName.FindStringSubmatch(entry.Name()); match == nil || match[1] != filepath.Base(f.path) {
			continue
		}
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > 2*commandTimeout {
			_ = os.RemoveAll(filepath.Join(filepath.Dir(f.path), entry.Name()))
		}
	}
}

// write creates the candidate with the file's rights, and syncs it.
func (f *file) write(candidate string, text []byte) (err error) {
	mode := fs.FileMode(0o644)
	if f.rights != nil {
		mode = 0o600 // at least until it has its owner
	}
	w, err := os.OpenFile(candidate, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	if f.rights != nil {
		if err := f.rights.giveTo(w); err != nil {
			return err
		}
	}
	if _, err := w.Write(text); err != nil {
		return err
	}
	return w.Sync()
}

// reloadIfDue reloads if the file was replaced after the last reload that succeeded, by this process or an earlier one.
func (f *file) reloadIfDue(ctx context.Context) error {
	if _, err := os.Stat(f.marker()); f.reload == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, errHung)
	defer cancel()
	if err := f.reload(ctx); err != nil {
		return fmt.Errorf("the reload failed: %w", err)
	}
	return os.Remove(f.marker())
}
