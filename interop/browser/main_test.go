package browser

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// binDir holds the program that the tests build.
var binDir string

func TestMain(m *testing.M) {
	testrun.Overlap()
	var err error
	if binDir, err = os.MkdirTemp("", "latchkey-browser-"); err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(binDir) }()
	m.Run()
}

// program builds cmd/latchkey and returns its path.
var program = sync.OnceValues(func() (string, error) {
	path := filepath.Join(binDir, "latchkey")
	build := exec.Command("go", "build", "-o", path, "./cmd/latchkey")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build latchkey: %w: %s", err, out)
	}
	return path, nil
})

// startDemo runs `latchkey demo` until the test ends, and returns a client of its cluster.
func startDemo(t *testing.T) *client.Client {
	path, err := program()
	require.NoError(t, err)
	demo := exec.Command(path, "demo", "--listen=127.0.0.1:0")
	var log strings.Builder
	demo.Stderr = &log
	out, err := demo.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, demo.Start())
	t.Cleanup(func() {
		_ = demo.Process.Signal(os.Interrupt) // Wait reports a demo that has ended already
		err := demo.Wait()
		require.NoError(t, err, log.String())
	})
	var endpoints string
	for lines := bufio.NewScanner(out); endpoints == "" && lines.Scan(); {
		_, endpoints, _ = strings.Cut(lines.Text(), "LATCHKEY_ENDPOINTS=")
	}
	return connect(t, client.Config{Endpoints: []string{endpoints}})
}

// connect returns a client that is closed with the test.
func connect(t *testing.T, conf client.Config) *client.Client {
	c, err := client.New(conf)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
