//go:build integration

package manual

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/servertest"
)

const (
	defaultEndpoint = "127.0.0.1:2379"
	runTimeout      = 2 * time.Minute
)

func TestManualSnippetsCompile(t *testing.T) {
	for _, p := range readPages(t) {
		if p.snippets == "" {
			continue
		}
		t.Run(p.name, func(t *testing.T) {
			assumed, err := os.ReadFile(filepath.Join("testdata", p.name+".go"))
			require.NoError(t, err)
			compile(t, "snippets.go", string(assumed)+p.snippets, "build")
		})
	}
}

func TestManualProgramsRun(t *testing.T) {
	for _, p := range readPages(t) {
		if len(p.files) == 0 {
			continue
		}
		t.Run(p.name, func(t *testing.T) {
			endpoint := servertest.One(t).Endpoints()[0]
			for _, f := range p.files {
				source := strings.ReplaceAll(f.source, defaultEndpoint, endpoint)
				if f.isTest {
					runTests(t, compile(t, "page_test.go", source, "test", "-c", "-vet=off"))
					continue
				}
				program := compile(t, "main.go", source, "build")
				if f.output != "" {
					runProgram(t, program, f.output)
				}
			}
		})
	}
}

// compile runs a go command on a package of one file, and returns the path of the result. An overlay puts the package
// into the module without writing to the repository.
func compile(t *testing.T, name, source string, command ...string) string {
	t.Helper()
	const pkg = "./tests/manual/page"
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600))
	replacement, err := json.Marshal(map[string]map[string]string{"Replace": {path.Join(pkg, name): filepath.Join(dir, name)}})
	require.NoError(t, err)
	overlay := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlay, replacement, 0o600))

	result := filepath.Join(dir, "result")
	cmd := exec.CommandContext(t.Context(), "go", append(command, "-overlay", overlay, "-ldflags=-w", "-o", result, pkg)...)
	cmd.Dir = root
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return result
}

func runTests(t *testing.T, binary string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), binary, "-test.v", "-test.timeout", runTimeout.String()).CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.Contains(t, string(output), "--- PASS")
}

// runProgram compares a program's standard output with the text that its page shows.
func runProgram(t *testing.T, program, shown string) {
	t.Helper()
	want, interrupted := strings.CutSuffix(shown, "^C\n")
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program)
	cmd.Dir = t.TempDir()
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	var printed strings.Builder
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		printed.WriteString(lines.Text() + "\n")
		switch {
		case !strings.HasPrefix(want, printed.String()):
			cancel()
		case interrupted && printed.String() == want:
			require.NoError(t, cmd.Process.Signal(os.Interrupt))
		}
	}
	err = cmd.Wait()
	require.Equal(t, want, printed.String())
	require.NoError(t, err)
}
