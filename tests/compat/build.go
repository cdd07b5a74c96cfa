package main

import (
	"context"
	_ "embed" // for program.tmpl
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
)

// The files that build writes into the release's directory.
const (
	libraryProgram = "library.test"
	commandProgram = "cli.test"
	overlayFile    = "overlay.json"
)

//go:embed program.tmpl
var programTemplate string

// build links the programs that contain the tests. The overlay leaves the product's packages in place, so they come
// from the build cache.
func build(ctx context.Context, dir string, files []file, tests []test) error {
	program, err := generateProgram(files, tests)
	if err != nil {
		return err
	}
	texts := map[string]string{overlayDir + "/main.go": program}
	for _, f := range files {
		texts[f.overlayPath()] = f.overlayText()
	}
	if err := writeOverlay(dir, texts); err != nil {
		return err
	}
	overlay := "-overlay=" + filepath.Join(dir, overlayFile)
	// Releases have either tag on their slower tests.
	const tags = "-tags=examples,integration"
	err = execute(ctx, "go", "build", overlay, tags, "-ldflags=-s", "-o", filepath.Join(dir, libraryProgram), module+overlayDir)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(tests, func(t test) bool { return t.role == commandTest }) {
		return nil
	}
	return execute(ctx, "go", "test", "-c", "-vet=off", overlay, tags, "-ldflags=-s", "-o", filepath.Join(dir, commandProgram), module+commandDir)
}

// generateProgram returns a main package that has the given suites and examples. It also imports the examples without
// a test, so that they are compiled.
func generateProgram(files []file, tests []test) (string, error) {
	type imported struct {
		Path  string
		Tests []test
	}
	var dirs []string
	for _, f := range files {
		if f.role() != helper && f.role() != commandTest && !slices.Contains(dirs, f.dir) {
			dirs = append(dirs, f.dir)
		}
	}
	var imports []imported
	for _, dir := range dirs {
		own := slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return t.dir != dir })
		imports = append(imports, imported{Path: module + relocate(dir), Tests: own})
	}
	var text strings.Builder
	err := template.Must(template.New("program").Parse(programTemplate)).Execute(&text, imports)
	return text.String(), err
}

// writeOverlay writes an overlay that adds the texts at their paths, and removes this tree's command-line tests.
func writeOverlay(dir string, texts map[string]string) error {
	removed, err := filepath.Glob(commandDir + "/*_test.go")
	if err != nil {
		return err
	}
	replace := make(map[string]string)
	for _, name := range removed {
		replace[name] = ""
	}
	for name, text := range texts {
		replace[name] = filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(replace[name], []byte(text), 0o600); err != nil {
			return err
		}
	}
	encoded, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, overlayFile), encoded, 0o600)
}

func execute(ctx context.Context, name string, args ...string) error {
	output, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w\n%s", name, args[0], err, output)
	}
	return nil
}
