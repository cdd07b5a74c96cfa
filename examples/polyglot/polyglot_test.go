//go:build integration

package polyglot

import (
	"bufio"
	"context"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/agent"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	m.Run()
}

func TestProgramsAreShort(t *testing.T) {
	for _, name := range []string{"enqueue.sh", "worker.py", "subscriber.mjs"} {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Less(t, strings.Count(string(text), "\n"), 40, name)
	}
}

func TestPolyglot(t *testing.T) {
	for _, program := range []string{"sh", "curl", "python3", "node"} {
		testrun.Program(t, program)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := servertest.One(t).Client()
	a := agent.New(c, agent.Config{})
	web := httptest.NewServer(a)
	t.Cleanup(web.Close)
	t.Cleanup(func() { a.Shutdown(t.Context()) })
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Env, cmd.Stderr = append(os.Environ(), "AGENT="+web.URL, "no_proxy=127.0.0.1"), t.Output()
		return cmd
	}
	enqueue := func(to string) string {
		out, err := command("sh", "enqueue.sh", to).Output()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	subscriber := command("node", "subscriber.mjs")
	out, err := subscriber.StdoutPipe()
	require.NoError(t, err)
	for _, cmd := range []*exec.Cmd{subscriber, command("python3", "-B", "worker.py")} {
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() })
	}
	printed := bufio.NewScanner(out)
	expect := func(line string) {
		require.True(t, printed.Scan())
		require.Equal(t, line, printed.Text())
	}

	enqueue("ada@example.org")
	expect("sent to ada@example.org")
	require.Contains(t, enqueue("ada@example.org"), `"duplicate":true`)

	// A job on which the worker fails does not stop it, and has its error.
	q, err := queue.Open[[]byte](ctx, c, "mail", queue.WithCodec(client.Raw()))
	require.NoError(t, err)
	id, err := q.Enqueue(ctx, []byte("{}"), queue.Attempts(1), queue.KeepResult(time.Minute))
	require.NoError(t, err)
	_, err = q.Wait(ctx, id)
	require.ErrorContains(t, err, "KeyError('to')")

	// Both programs reconnect, and the subscriber repeats nothing.
	web.CloseClientConnections()
	enqueue("grace@example.org")
	expect("sent to grace@example.org")
}
