//go:build integration

package cli

import (
	"bufio"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// The program behind the wrapper ignores SIGTERM and has an hour's grace, so only the end of its lease can stop it.
//
// Guarantee of cmd/latchkey: Commands.
func TestCommandsEndBeforeTheirLeases(t *testing.T) {
	t.Parallel()
	cluster := servertest.One(t)
	sh := &shell{t, strings.Join(cluster.Endpoints(), ",")}
	sh.must("job", "queue", "push", "q")
	sh.must("message\n", "topic", "pub", "t", "--unlimited")
	sh.must("", "topic", "seek", "t", "g", "--earliest")
	outputs := make(map[string]*bufio.Scanner)
	for _, command := range []string{
		"lock l", "rwlock rw", "semaphore s --limit=1", "elect e v", "barrier enter b --count=1", "queue work q", "topic work t g",
	} {
		lines, stop := sh.begin(append(strings.Fields(command), "--ttl=4s", "--grace=1h", "--timeout=2s", "--",
			"/bin/sh", "-c", `sh -c 'trap "" TERM; echo $$; exec sleep 100'; true`)...)
		defer stop()
		outputs[command] = lines
	}
	var exits []func()
	for command, lines := range outputs {
		require.True(t, lines.Scan(), command)
		pid, err := strconv.Atoi(lines.Text())
		require.NoError(t, err, command)
		t.Log(command, "runs process", pid)
		exits = append(exits, clitest.WatchExit(t, pid))
	}
	cluster.Kill(0)
	for _, await := range exits {
		await()
	}
	_, err := cluster.Start(0) // so that the workers end without waiting for it
	require.NoError(t, err)
}

// awaitText reads up to the next line that has the text.
func awaitText(t *testing.T, lines *bufio.Scanner, text string) {
	t.Helper()
	for lines.Scan() {
		if strings.Contains(lines.Text(), text) {
			return
		}
	}
	require.Failf(t, "the output has ended", "no line has %q", text)
}

// The command needs 1.2 s of its 3 s to stop. Workers run it again after the outage, although it has only one attempt.
func TestCutOffCommandsGetTheirGrace(t *testing.T) {
	t.Parallel()
	cluster := servertest.One(t)
	sh := &shell{t, strings.Join(cluster.Endpoints(), ",")}
	sh.must("job", "queue", "push", "q")
	sh.must("job", "queue", "push", "last")
	sh.must("message\n", "topic", "pub", "t", "--unlimited")
	sh.must("", "topic", "seek", "t", "g", "--earliest")
	workers := []string{
		"queue work q --attempts=1 --drain=0", "queue work last --attempts=1 --drain=0 --max=1", "topic work t g --attempts=1 --drain=0",
	}
	outputs := make(map[string]*bufio.Scanner)
	for _, command := range append([]string{"lock l", "elect e v", "barrier enter b --count=1"}, workers...) {
		lines, stop := sh.begin(append(strings.Fields(command), "--ttl=9s", "--timeout=2s", "--",
			"/bin/sh", "-c", `trap 'sleep 1.2; echo clean; exit' TERM; echo running; sleep 100 & wait`)...)
		defer stop()
		awaitText(t, lines, "running")
		outputs[command] = lines
	}
	cluster.Kill(0)
	for _, lines := range outputs {
		awaitText(t, lines, "clean")
		awaitText(t, lines, "the lease was not renewed in time")
	}
	cluster.Restart(0)
	for _, command := range workers {
		awaitText(t, outputs[command], "running")
	}
}

// The cluster is back when the commands get SIGTERM. They need 5 s to stop, and would have 3 s without further renewals.
//
// Guarantee of docs/guarantees.md: Running functions.
func TestReconnectedCommandsGetTheirWholeGrace(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"lock l", "elect e v", "barrier enter b --count=1", "queue work q --drain=0", "topic work t g --drain=0"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			cluster := servertest.One(t)
			sh := &shell{t, strings.Join(cluster.Endpoints(), ",")}
			sh.must("job", "queue", "push", "q")
			sh.must("message\n", "topic", "pub", "t", "--unlimited")
			sh.must("", "topic", "seek", "t", "g", "--earliest")
			script := `mkdir "$0" || exit 0; trap 'echo told; sleep 5; touch "$0/clean"; exit' TERM; echo running; sleep 100 & wait`
			dir := filepath.Join(t.TempDir(), "first")
			lines, stop := sh.begin(append(strings.Fields(command), "--ttl=9s", "--grace=1m", "--", "/bin/sh", "-c", script, dir)...)
			defer stop()
			awaitText(t, lines, "running")
			cluster.Kill(0)
			awaitText(t, lines, "told")
			cluster.Restart(0)
			awaitText(t, lines, "the lease was not renewed in time")
			require.FileExists(t, filepath.Join(dir, "clean"))
		})
	}
}

// A job that has timed out is not tried again while its command uses its grace, which is longer than a queue waits for a
// handler.
func TestTimedOutJobWaitsForItsCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("job", "queue", "push", "q")
	lines, stop := sh.begin("queue", "work", "q", "--attempts=1", "--job-timeout=3s", "--grace=1m", "--",
		"/bin/sh", "-c", `trap 'sleep 2; echo clean; exit' TERM; sleep 100 & wait`)
	defer stop()
	require.True(t, lines.Scan())
	require.Equal(t, "clean", lines.Text())
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), "timed out after 3s")
}

// The outage lasts until a running command of the same flags is stopped, and a second longer.
func TestIdlePartiesOutlastAnOutageThatStopsACommand(t *testing.T) {
	t.Parallel()
	cluster := servertest.One(t)
	sh := &shell{t, strings.Join(cluster.Endpoints(), ",")}
	c := fixture.NewClient(t, cluster.Endpoints(), client.Config{SessionTTL: time.Minute})
	var parties sync.WaitGroup
	t.Cleanup(parties.Wait)
	for _, name := range []string{"waiting", "finished"} {
		parties.Go(func() {
			code, _, notes := sh.run("", "barrier", "enter", name, "--count=2", "--ttl=15s", "--", "true")
			assert.Zero(t, code, notes)
		})
	}
	other, err := barrier.NewDouble(c, "finished", 2).Enter(t.Context())
	require.NoError(t, err)
	script := `trap 'sleep 1; echo stopped; exit' TERM; sleep 0.5; echo running; sleep 100 & wait`
	lines, stop := sh.begin("lock", "l", "--ttl=15s", "--", "/bin/sh", "-c", script)
	defer stop()
	awaitText(t, lines, "running")
	cluster.Kill(0)
	awaitText(t, lines, "stopped")
	cluster.Restart(0)

	require.NoError(t, other.Leave(t.Context()))
	sh.must("", "barrier", "enter", "waiting", "--count=2", "--wait=30s", "--", "true")
	parties.Wait()
}
