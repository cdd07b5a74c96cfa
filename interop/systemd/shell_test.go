//go:build deployment

package systemd_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

const scriptTimeout = 5 * time.Minute

// shellLoop reads scripts. For each it writes the output, and a description of the failure, if any. A NUL ends each.
const shellLoop = `
while IFS= read -r -d '' script; do
  (set -e -o pipefail; eval "$script") < /dev/null 2> /run/stderr
  status=$?
  printf '\0'
  [ $status = 0 ] || echo "exit status $status: $(< /run/stderr)"
  printf '\0'
done`

// shell runs scripts in a container, one at a time, until that stops. A `docker exec` for each would take longer than
// most scripts do. Their output must be text.
type shell struct {
	stdin  io.Writer
	stdout *bufio.Reader
	cancel context.CancelFunc
}

func openShell(t *testing.T, container docker.Container) *shell {
	ctx, cancel := context.WithCancel(t.Context())
	cmd := exec.CommandContext(ctx, "docker", "exec", "--interactive", string(container), "bash", "-c", shellLoop)
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it was killed
	})
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	return &shell{stdin: stdin, stdout: bufio.NewReader(stdout), cancel: cancel}
}

func (s *shell) try(script string) (string, error) {
	timer := time.AfterFunc(scriptTimeout, s.cancel)
	defer timer.Stop()
	if _, err := io.WriteString(s.stdin, script+"\x00"); err != nil {
		return "", fmt.Errorf("%s\nwas not sent: %w", script, err)
	}
	out, err := s.read()
	if err != nil {
		return out, fmt.Errorf("%s\ndid not finish: %w\n%s", script, err, out)
	}
	failure, err := s.read()
	if failure != "" {
		return out, fmt.Errorf("%s\n%s%s", script, failure, out)
	}
	return out, err
}

func (s *shell) read() (string, error) {
	text, err := s.stdout.ReadString(0)
	return strings.TrimSuffix(text, "\x00"), err
}

func quote(text string) string {
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
