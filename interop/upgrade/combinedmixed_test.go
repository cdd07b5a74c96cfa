package upgrade_test

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// The last release runs combined jobs, takes their callers' keys for nothing else, and deletes them with the queue.
func TestCallersKeysBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, _ program) {
		ctx := interoptest.Context(t)
		cluster := released.start(t, harness.Config{Members: 1})
		c := fixture.NewClient(t, cluster.Endpoints(), client.Config{})
		callerKeys := func() int64 {
			res, err := c.Get(ctx, "q/mail/p/caller/", client.Prefix(), client.CountOnly())
			require.NoError(t, err)
			return res.Count
		}
		released.run(t, cluster, "queue", "push", "mail", "1")
		q, err := queue.Open[int](ctx, c, "mail")
		require.NoError(t, err)
		applied := combined.Request{Caller: "applied", Number: 1}
		ids, err := fixture.EnqueueCombined(ctx, q, applied, 2, 3)
		require.NoError(t, err)
		_, _, err = fixture.RetryCombined(ctx, q, combined.Job{Request: combined.Request{Caller: "void", Number: 1}}, 4)
		require.NoError(t, err)
		released.run(t, cluster, "queue", "push", "mail", "5")
		require.EqualValues(t, 2, callerKeys())

		held, err := lock.New(c, "report").Acquire(ctx) // shows that a list is complete
		require.NoError(t, err)
		defer func() { assert.NoError(t, held.Release(ctx)) }()
		released.requireNoCallerIsListed(t, cluster)
		require.Contains(t, released.run(t, cluster, "queue", "stats", "mail", "--output=json"), `"ready":5`)

		ran := released.run(t, cluster, "queue", "work", "mail", "--max=5", "--", "/bin/sh", "-c", `echo "$(cat)"`)
		require.ElementsMatch(t, []string{"1", "2", "3", "4", "5"}, strings.Fields(ran))
		id, _, err := fixture.RetryCombined(ctx, q, combined.Job{Request: applied, Index: 1}, 3)
		require.NoError(t, err)
		require.Equal(t, ids[1], id)

		released.run(t, cluster, "queue", "delete", "mail")
		require.Zero(t, callerKeys())
	})
}

// requireNoCallerIsListed reads the lists of the commands and the console. The cluster has the lock "report".
func (p program) requireNoCallerIsListed(t *testing.T, c *harness.Cluster) {
	for _, line := range []string{"locks list", "__complete locks show r", "__complete elect list r"} {
		require.Contains(t, p.run(t, c, strings.Fields(line)...), "report", line)
	}
	for _, line := range []string{"locks list", "queue list", "service list", "__complete locks show q/", "__complete elect list q/"} {
		require.NotContains(t, p.run(t, c, strings.Fields(line)...), "p/caller", line)
	}
	page := p.startConsole(t, c)
	polls := backoff.Policy{Min: 10 * time.Millisecond, Max: time.Second}
	ctx := interoptest.Context(t)
	for n := 0; !strings.Contains(page("locks"), "report"); n++ {
		require.True(t, polls.Wait(ctx, n), "the console does not show the lock")
	}
	for _, path := range []string{"", "locks", "elections", "services", "barriers", "queues", "queue?name=mail", "metrics"} {
		require.NotContains(t, page(path), "p/caller", path)
	}
}

// startConsole runs the program's console until the test ends, and returns a function that reads a page.
func (p program) startConsole(t *testing.T, c *harness.Cluster) (page func(path string) string) {
	ctx := interoptest.Context(t)
	addrs, err := harness.ReservePorts(1)
	require.NoError(t, err)
	cmd := exec.CommandContext(ctx, string(p), "console", "--listen="+addrs[0])
	cmd.Env = append(os.Environ(), "LATCHKEY_ENDPOINTS="+strings.Join(c.Endpoints(), ","))
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // the end of ctx may have come first
		_ = cmd.Wait()
	})
	_, err = bufio.NewReader(out).ReadString('\n') // it listens
	require.NoError(t, err)
	return func(path string) string {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addrs[0]+"/"+path, nil)
		require.NoError(t, err)
		res, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		defer func() { assert.NoError(t, res.Body.Close()) }()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, res.StatusCode, path)
		return string(body)
	}
}
