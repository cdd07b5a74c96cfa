//go:build integration

package lint

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestManualSnippetsCompile compiles each Go snippet of the README and the guides as the body of a function,
// together with the declarations in testdata/snippets.go.
func TestManualSnippetsCompile(t *testing.T) {
	prelude, err := os.ReadFile(filepath.Join("testdata", "snippets.go"))
	require.NoError(t, err)
	var snippets strings.Builder
	block := regexp.MustCompile("(?ms)^```go\n(.*?)^```")
	for name, text := range manual(t) {
		if name != "README.md" && name != "docs/concepts.md" && !strings.HasPrefix(name, "docs/recipes/") {
			continue
		}
		for _, m := range block.FindAllStringSubmatchIndex(text, -1) {
			body, line := text[m[2]:m[3]], 1+strings.Count(text[:m[2]], "\n")
			if !strings.HasPrefix(body, "package ") { // TestReadmeProgram checks the complete program
				fmt.Fprintf(&snippets, "func _() error {\n//line %s:%d\n%s\nreturn nil\n}\n", name, line, body)
			}
		}
	}
	require.NotEmpty(t, snippets.String())

	// The overlay puts the file into the module without writing to the repository.
	dir := t.TempDir()
	source, overlay := filepath.Join(dir, "snippets.go"), filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(source, append(prelude, snippets.String()...), 0o600))
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {"internal/testing/lint/snippets/snippets.go": source}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(overlay, replace, 0o600))
	goCommand(t, "build", "-overlay", overlay, "./internal/testing/lint/snippets")
}
