package lint

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each rule is shown to fail here, on small sources, because a rule that can
// not fail would let the checks of the repository pass for nothing.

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
