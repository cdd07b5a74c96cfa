package lint

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each rule is shown to fail here, on small sources, because a rule that can
// not fail would let the checks of the repository pass for nothing.

func TestCheckImports(t *testing.T) {
	rules := map[string]Rule{
		"pure":      {Pure: true, External: []string{"example.org/tree"}},
		"store":     {Own: []string{"pure"}},
		"tools/...": {Own: []string{"recipes/...", "store"}},
	}
	standard := map[string]bool{"fmt": true, "time": true, "os/exec": true, "sync/atomic": true, "strings": true}
	tests := []struct {
		name    string
		path    string
		imports []string
		want    []string
	}{
		{"a clean package", "pure", []string{"fmt", "strings", "example.org/tree/v2"}, nil},
		{"not in the table", "extra", nil, []string{"extra: not in the table of internal/testing/lint/imports.go; adding a package is a decision"}},
		{"the clock in a pure package", "pure", []string{"time"}, []string{"pure: may not import time"}},
		{"below a banned package", "pure", []string{"os/exec", "sync/atomic"}, []string{"pure: may not import os/exec", "pure: may not import sync/atomic"}},
		{"the clock elsewhere", "store", []string{"time"}, nil},
		{"cgo", "store", []string{"C"}, []string{"store: may not import C"}},
		{"the right direction", "store", []string{Module + "/pure"}, nil},
		{"the wrong direction", "pure", []string{Module + "/store"}, []string{"pure: may not import " + Module + "/store"}},
		{"below an allowed package", "store", []string{Module + "/pure/inner"}, []string{"store: may not import " + Module + "/pure/inner"}},
		{"the root package", "store", []string{Module}, []string{"store: may not import " + Module}},
		{"an external package", "store", []string{"example.org/tree"}, []string{"store: may not import example.org/tree"}},
		{"a name that only begins alike", "pure", []string{"example.org/treehouse"}, []string{"pure: may not import example.org/treehouse"}},
		{"a pattern", "tools/tour", []string{Module + "/recipes/lock", Module + "/store"}, nil},
		{"a pattern, wrong direction", "tools/tour", []string{Module + "/pure"}, []string{"tools/tour: may not import " + Module + "/pure"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := Package{ImportPath: Module + "/" + tt.path, Imports: tt.imports}
			require.Equal(t, tt.want, CheckImports(p, rules, func(path string) bool { return standard[path] }))
		})
	}
}

func TestStartsGoroutine(t *testing.T) {
	for text, want := range map[string]bool{
		"func f() { go f() }":                      true,
		"func f() { g.Go(func() {}) }":             true,
		"func f() { x := func() { go f() }; x() }": true,
		"func f() { f() }":                         false,
		"func f() { g.Go() }":                      false,
	} {
		s, err := parse("a.go", []byte("package a\n"+text+"\n"))
		require.NoError(t, err)
		require.Equal(t, want, startsGoroutine(s), text)
	}
}
