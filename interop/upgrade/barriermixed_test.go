package upgrade_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// Parties of the last release respond to no roll call, and its gates name no holder.
func TestReleasesShareBarriers(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, current program) {
		cluster := current.start(t, harness.Config{Members: 1})
		for i, parties := range [][]program{{released, current, current}, {current, released, current}, {current, current, released}} {
			enterInOrder(t, cluster, fmt.Sprint("job-", i), parties)
		}
		shareGate(t, cluster, released, current)
	})
}

func newClient(t *testing.T, cluster *harness.Cluster) *client.Client {
	c, err := client.New(client.Config{Endpoints: cluster.Endpoints()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// enterInOrder starts each party when the one before it has joined, and requires that all pass and leave no key but the record.
func enterInOrder(t *testing.T, cluster *harness.Cluster, name string, parties []program) {
	ctx, c := interoptest.Context(t), newClient(t, cluster)
	var running []*exec.Cmd
	for _, p := range parties {
		before, err := c.Get(ctx, name)
		require.NoError(t, err)
		cmd := exec.CommandContext(ctx, string(p), "barrier", "enter", name, fmt.Sprint("--count=", len(parties)),
			"--endpoints="+strings.Join(cluster.Endpoints(), ","), "--", "true")
		require.NoError(t, cmd.Start())
		running = append(running, cmd)
		for _, err := range c.Watch(ctx, name+"/g/m/", client.Prefix(), client.FromRevision(before.Revision+1)) {
			require.NoError(t, err)
			break
		}
	}
	for i, cmd := range running {
		require.NoError(t, cmd.Wait(), "party %d of %s", i, name)
	}
	left, err := c.Get(ctx, name+"/", client.Prefix())
	require.NoError(t, err)
	require.Empty(t, left.KVs)
}

func shareGate(t *testing.T, cluster *harness.Cluster, released, current program) {
	ctx := interoptest.Context(t)
	first, second := barrier.NewGate(newClient(t, cluster), "gate"), barrier.NewGate(newClient(t, cluster), "gate")
	command := func(p program, args ...string) *exec.Cmd {
		return exec.CommandContext(ctx, string(p), append(args, "--endpoints="+strings.Join(cluster.Endpoints(), ","))...)
	}
	released.run(t, cluster, "barrier", "hold", "gate")
	require.NoError(t, first.Hold(ctx))
	released.run(t, cluster, "barrier", "hold", "gate")
	require.ErrorIs(t, second.Hold(ctx), barrier.ErrHeld)
	refusal, err := command(current, "barrier", "hold", "gate").CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(refusal), "gate is held by another client")
	require.EqualError(t, command(released, "barrier", "wait", "gate", "--wait=0").Run(), "exit status 124")

	released.run(t, cluster, "barrier", "open", "gate")
	require.NoError(t, second.Hold(ctx))
	current.run(t, cluster, "barrier", "open", "gate")
	released.run(t, cluster, "barrier", "wait", "gate")
}
