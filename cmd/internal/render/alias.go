package render

import (
	"errors"
	"os"
	"path/filepath"
)

// alias returns the path under which the check gets a candidate. Programs look for included files beside the path that
// they are given, so if the file is used through a link, it is a link beside that one. remove must be called afterwards.
func (f *file) alias(candidate string) (path string, remove func(), err error) {
	if f.link == "" || filepath.Dir(f.link) == filepath.Dir(f.path) {
		return candidate, func() {}, nil
	}
	link := &file{path: f.link}
	link.removeAbandoned()
	path = link.candidate()
	remove = func() { _ = os.Remove(path) } // it may not exist
	remove()
	if os.Symlink(candidate, path) == nil {
		return path, remove, nil
	}
	return f.aliasInMirror(candidate)
}

// aliasInMirror is alias for a link in a read-only directory. It makes a directory with links to the entries of that one.
func (f *file) aliasInMirror(candidate string) (path string, remove func(), err error) {
	mirror := f.companion(".dir")
	mirror.removeAbandoned()
	dir := mirror.candidate()
	remove = func() { _ = os.RemoveAll(dir) } // a later rendering tries again
	remove()
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", nil, err
	}
	original, own := filepath.Split(f.link)
	entries, err := os.ReadDir(original)
	for _, entry := range entries {
		if name := entry.Name(); name != own {
			err = errors.Join(err, os.Symlink(filepath.Join(original, name), filepath.Join(dir, name)))
		}
	}
	path = filepath.Join(dir, own)
	if err := errors.Join(err, os.Symlink(candidate, path)); err != nil {
		remove()
		return "", nil, err
	}
	return path, remove, nil
}
