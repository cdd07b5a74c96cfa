package upgrade_test

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Claims and grants have leases, like the keys of locks and services. The commands and the console of 0.7.0 must list only the
// lock among them.
func TestReleasedToolsIgnoreClaimsOfARate(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, earlierRelease(t, "0.7.0"))
	current := buildRateProgram(t, "")
	cluster := released.start(t, harness.Config{Members: 1})
	f := newRateFleet(t, cluster.Endpoints(), 1)
	f.keepClaimAndGrant(current)
	const name = "rate/crm/z"
	held, err := lock.New(f.client, name).Acquire(f.ctx)
	require.NoError(t, err)

	namespace := "--namespace=" + f.config.Namespace
	require.Equal(t, []string{name}, submatches(`(?m)^([^\s,]+)`, released.run(t, cluster, "locks", "list", namespace)))
	require.Empty(t, released.run(t, cluster, "service", "list", namespace))

	console := released.startConsole(t, cluster, namespace)
	const link = `<td><a href="\./(?:lock|service)\?[^"]*">(.*?)</a>`
	eventually(t, func(ctx context.Context) error {
		if page := fetch(ctx, t, console+"locks"); !strings.Contains(page, name) {
			return fmt.Errorf("no scan has found the lock:\n%s", page)
		}
		return nil
	})
	require.Equal(t, []string{name}, submatches(link, fetch(f.ctx, t, console+"locks")))
	require.Empty(t, submatches(link, fetch(f.ctx, t, console+"services")))
	require.NoError(t, held.Release(f.ctx))
}

// keepClaimAndGrant runs processes until they have written a claim and a grant, and stores lasting copies with their bucket.
// The ID in the copies' keys is their lease, as in the key of a lock.
func (f *rateFleet) keepClaimAndGrant(current rateProgram) {
	near := f.launch(current, rateCaller{waits: true})
	distant := f.launch(current, rateCaller{waits: true, roundTrip: 100 * time.Millisecond})
	bucket := f.awaitPut(rateBucketKey)
	claim := f.awaitPut(rateClaimPrefix, client.Prefix())
	grant := f.awaitPut(rateGrantPrefix, client.Prefix())
	distant.stop()
	near.stop()

	lease, err := f.client.Grant(f.ctx, time.Hour)
	require.NoError(f, err)
	id := lease.ID.String()
	for key, kv := range map[string]client.KV{rateBucketKey: bucket, rateClaimPrefix + id: claim, rateGrantPrefix + id: grant} {
		_, err := f.client.Put(f.ctx, key, kv.Value, client.WithLease(lease.ID))
		require.NoError(f, err)
	}
}

// startConsole runs the console until the test ends, and returns its URL.
func (p program) startConsole(t *testing.T, c *harness.Cluster, args ...string) (url string) {
	args = append([]string{"console", "--listen=127.0.0.1:0", "--endpoints=" + c.Endpoints()[0]}, args...)
	cmd := exec.CommandContext(interoptest.Context(t), string(p), args...)
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	_, err = fmt.Fscanf(stdout, "Console: %s", &url)
	require.NoError(t, err)
	return url
}

// submatches returns the texts that the group of an expression matches.
func submatches(expression, text string) (found []string) {
	for _, m := range regexp.MustCompile(expression).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}
