package render

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
)

// memory is the file that passes the services' last instances on to the next process. It is private, because it has
// all of their metadata.
func (f *file) memory() *file { return f.companion(".services") }

// recall reads what an earlier process has seen. A file that cannot be read is reported, and later replaced.
func (r *Renderer) recall() error {
	path, _, err := resolve(r.conf.Out)
	if err != nil {
		return err
	}
	f := &file{path: path}
	r.origin.recall(f)
	path = f.memory().path
	saved, err := os.ReadFile(path)
	if err == nil {
		var services map[string]*lastSeen
		if err = json.Unmarshal(saved, &services); err == nil && services != nil {
			maps.DeleteFunc(services, func(_ string, s *lastSeen) bool { return s == nil })
			r.services = services
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.conf.Notef("ignoring the last instances in %s: %v", path, err)
	}
	return nil
}

// remember saves the cluster and the services' last instances beside a file.
func (r *Renderer) remember(ctx context.Context, f *file) error {
	if r.origin.checked {
		if err := r.origin.save(ctx, f); err != nil {
			return err
		}
	}
	memory := f.memory()
	if _, err := os.Stat(memory.path); err != nil && len(r.services) == 0 {
		return nil
	}
	saved, err := json.Marshal(r.services)
	if err == nil {
		_, err = memory.replace(ctx, saved)
	}
	return err
}
