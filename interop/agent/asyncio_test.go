package agent

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/agent"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// TestAsyncio runs the files of clients/python/tests/aio. Debian's pypy3 is Python 3.9, the oldest that the client
// supports. The subtests run at the same time whatever -parallel is, because they mostly wait.
//
// Guarantee of agent: Python tasks.
func TestAsyncio(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup
	defer running.Wait()
	files := []string{"cancellation", "closed", "exits", "futures", "handlers", "losses", "orders", "resources", "subscriptions", "to_thread"}
	for _, python := range []string{"python3", "pypy3"} {
		for _, file := range files {
			running.Go(func() {
				t.Run(python+"/"+file, func(t *testing.T) { runAsyncioTests(t, testrun.Program(t, python), file) })
			})
		}
	}
}

// runAsyncioTests runs one file with its own agent, and responds to the commands that it prints.
func runAsyncioTests(t *testing.T, python, file string) {
	const maxRequests = 150 // more than the idle connections that the client keeps
	s := newSite(t, harness.Config{Kind: harness.Latchkey})
	a := s.observedAgent(agent.Config{MaxRequests: maxRequests})
	cmd := s.pythonCommand(python, "aio/"+file+".py", a.url)
	cmd.Env = append(cmd.Env, fmt.Sprint("MAX_REQUESTS=", maxRequests), fmt.Sprint("ROUNDS=", testrun.Size(20, 20, 200)))
	results, err := cmd.StdinPipe()
	require.NoError(t, err)
	commands := s.startPython(cmd)
	for commands.Scan() {
		fmt.Fprintln(results, a.run(commands.Text()))
	}
	require.NoError(t, cmd.Wait())
}

// pythonCommand returns the command for a script in clients/python/tests.
func (s *site) pythonCommand(python, script, agentURL string) *exec.Cmd {
	root, err := filepath.Abs("../../clients/python")
	require.NoError(s.t, err)
	cmd := exec.CommandContext(s.ctx, python, filepath.Join(root, "tests", script))
	cmd.Env = append(os.Environ(), "LATCHKEY_AGENT_URL="+agentURL, "PYTHONPATH="+root)
	cmd.Dir = s.t.TempDir()
	cmd.Stderr = s.t.Output()
	return cmd
}

// startPython returns the lines that the command prints. The end of the test kills it.
func (s *site) startPython(cmd *exec.Cmd) *bufio.Scanner {
	out, err := cmd.StdoutPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() })
	return bufio.NewScanner(out)
}
