package upgrade_test

import (
	"bytes"
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// All jobs are in one group. So each starts only if the released worker has stopped or forgotten the jobs before it.
func TestReleasedWorkersDropReplacedJobs(t *testing.T) {
	t.Parallel()
	server, err := harness.Build(t.Context(), harness.ToolLatchkey)
	require.NoError(t, err)
	for _, r := range releases() {
		t.Run(r.Version, func(t *testing.T) {
			endpoints := program(server).start(t, harness.Config{Members: 1}).Endpoints()
			startKeyedWorker(t, r, endpoints)
			replaceAndRemove(t, endpoints)
		})
	}
}

func startKeyedWorker(t *testing.T, r release.Release, endpoints []string) {
	worker := filepath.Join(t.TempDir(), "keyedworker")
	err := harness.BuildProgram(t.Context(), r.Commit, "upgrade/testdata/keyedworker/main.go", worker)
	if errors.Is(err, harness.ErrNoHistory) {
		testrun.Missing(t, err)
	}
	require.NoError(t, err)
	cmd := exec.Command(worker, endpoints...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		assert.ErrorContains(t, cmd.Wait(), "killed", "the worker ended by itself:\n%s", &stderr)
	})
}

func replaceAndRemove(t *testing.T, endpoints []string) {
	ctx := interoptest.Context(t)
	c, err := client.New(client.Config{Endpoints: endpoints})
	require.NoError(t, err)
	defer func() { assert.NoError(t, c.Close()) }()
	q, err := queue.Open[string](ctx, c, "keyed")
	require.NoError(t, err)
	replace := func(job string, delay time.Duration) {
		_, err := q.Enqueue(ctx, job, queue.Unique("key"), queue.Replace(), queue.Group("group"), queue.Delay(delay))
		require.NoError(t, err)
	}
	remove := func() {
		removed, err := q.CancelUnique(ctx, "key")
		require.NoError(t, err)
		require.True(t, removed)
	}
	await := func(key string) {
		for _, err := range c.Watch(ctx, key, client.FromRevision(1)) {
			require.NoError(t, err, "waiting for %s", key)
			break
		}
	}

	replace("running, replaced", 0)
	await("started/running, replaced")
	replace("delayed, replaced", time.Hour)
	replace("running, removed", 0)
	await("started/running, removed")
	remove()
	replace("delayed, removed", time.Hour)
	remove()
	replace("last", 0)
	await("done/last")

	done, err := c.Get(ctx, "done/", client.Prefix())
	require.NoError(t, err)
	require.Len(t, done.KVs, 1)
}
