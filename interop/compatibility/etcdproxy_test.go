package compatibility_test

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// behindProxy starts a member and etcd's gRPC proxy in front of it, and returns a client of each.
func behindProxy(ctx context.Context, t *testing.T) (proxied, direct *client.Client) {
	member := interoptest.Start(t, *interoptest.Subject, 1).Endpoints()[0]
	etcd, err := harness.Build(ctx, harness.ToolEtcd)
	require.NoError(t, err)
	addrs, err := harness.ReservePorts(1)
	require.NoError(t, err)
	proxy := exec.CommandContext(ctx, etcd, "grpc-proxy", "start", "--endpoints="+member, "--listen-addr="+addrs[0])
	proxy.Dir = t.TempDir()
	runUntilTheTestEnds(t, proxy)
	dial := func(endpoint string) *client.Client {
		c, err := client.New(client.Config{Endpoints: []string{endpoint}})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		_, err = c.Get(ctx, "ready")
		require.NoError(t, err)
		return c
	}
	return dial(addrs[0]), dial(member)
}

// TestBehindEtcdsProxy: it assigns its own watch ids, confirms watches out of order, and ignores progress requests.
func TestBehindEtcdsProxy(t *testing.T) {
	t.Parallel()
	ctx := interoptest.Context(t)
	proxied, direct := behindProxy(ctx, t)

	t.Run("each watch gets its own events", func(t *testing.T) {
		const watches, keys = 60, 20 // the proxy merges watches of one key, and confirms those itself
		start, err := direct.Put(ctx, "start", nil)
		require.NoError(t, err)
		var confirmed, done sync.WaitGroup
		confirmed.Add(watches)
		for i := range watches {
			done.Go(func() {
				key, confirm := fmt.Sprint("w/", i%keys), sync.OnceFunc(confirmed.Done)
				for b, err := range proxied.WatchBatches(ctx, key, client.FromRevision(start.Revision+1)) {
					if confirm(); assert.NoError(t, err) && !b.Created {
						assert.Equal(t, key, b.Events[0].KV.Key)
						return
					}
				}
			})
		}
		confirmed.Wait()
		assert.LessOrEqual(t, proxied.Seen(), start.Revision, "the proxy's made-up headers are not believed")
		for i := range keys {
			_, err := direct.Put(ctx, fmt.Sprint("w/", i), nil)
			assert.NoError(t, err)
		}
		done.Wait()
	})
	t.Run("a holder learns that its lock was broken", func(t *testing.T) {
		held, err := lock.New(proxied, "l").Acquire(ctx)
		require.NoError(t, err)
		require.NoError(t, lock.Break(ctx, direct, "l", held.Token()))
		<-held.Context().Done()
		require.ErrorIs(t, context.Cause(held.Context()), lock.ErrLost)
	})
	t.Run("a cache syncs without progress", func(t *testing.T) {
		c, err := cache.New[int](proxied, "c/")
		require.NoError(t, err)
		defer c.Close()
		require.NoError(t, c.WaitSynced(ctx))
		other, err := direct.Put(ctx, "other", nil)
		require.NoError(t, err)
		require.NoError(t, c.Sync(ctx))
		require.GreaterOrEqual(t, c.Rev(), other.Revision)
	})
}
