package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// ErrNoHistory says that the checkout lacks a commit, as a shallow clone or a source archive does.
var ErrNoHistory = errors.New("harness: the commit is not in the git history")

// BuildRelease builds latchkey as of a commit under bin/ of this module, unless it is there, and returns its path.
func BuildRelease(ctx context.Context, commit string) (path string, err error) {
	dir, err := ModuleDir()
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "bin", "latchkey-"+commit)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	fresh := fmt.Sprintf("%s.%d", path, os.Getpid())
	if err := buildAt(ctx, filepath.Dir(dir), commit, "./cmd/latchkey", fresh); err != nil {
		return "", err
	}
	return path, os.Rename(fresh, path)
}

// BuildProgram builds a Go file of this module against the parent module as of a commit, or as it is checked out if
// commit is empty. out is an absolute path.
func BuildProgram(ctx context.Context, commit, file, out string) error {
	dir, err := ModuleDir()
	if err != nil {
		return err
	}
	return buildAt(ctx, filepath.Dir(dir), commit, filepath.Join(dir, file), out)
}

func buildAt(ctx context.Context, checkout, commit, target, out string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	source := checkout
	if commit != "" {
		if source, err = os.MkdirTemp("", "latchkey-"+commit+"-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(source)) }()
		if err := Extract(ctx, commit, source); err != nil {
			return err
		}
	}
	return runIn(ctx, source, "go", "build", "-pgo=off", "-buildvcs=false", "-o", out, target)
}

// Extract copies paths of the repository as of a commit into dir, which is absolute. Without paths, it copies all files.
func Extract(ctx context.Context, commit, dir string, paths ...string) error {
	module, err := ModuleDir()
	if err != nil {
		return err
	}
	archive := filepath.Join(dir, "source.tar")
	args := append([]string{"git", "archive", "--output=" + archive, commit}, paths...)
	if err := runIn(ctx, filepath.Dir(module), args...); err != nil {
		return fmt.Errorf("%w: %w", ErrNoHistory, err)
	}
	return runIn(ctx, dir, "tar", "-xf", archive)
}

func runIn(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off", "GOFLAGS=-trimpath", "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", args, err, out)
	}
	return nil
}

// SetBinary sets the program that the member runs from its next start on.
func (m *Member) SetBinary(path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.binary = path
}
