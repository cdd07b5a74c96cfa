package chaos_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

const (
	overloadQuota  = 64 << 20
	overloadBudget = 64 << 20
	// advisedMemory is what docs/capacity.md advises for them.
	advisedMemory = overloadQuota*3/2 + 3*overloadBudget + 128<<20
	// overloadFor is how long each excessive client runs at least, and overloadTTL the holder's TTL, which that exceeds.
	overloadFor = 4500 * time.Millisecond
	overloadTTL = 4 * time.Second
	// smallKeys is how many keys the excessive user has below "a/k/", and largeKeys how many of 100 KB below "a/v/".
	smallKeys = 50_000
	largeKeys = 100
)

// TestExcessiveClients runs each kind of excessive client beside a lock holder of another user. The member has the memory that
// the manual advises: its runtime is told 90 % of that, as in a container, and its peak resident memory must stay below it.
//
// Guarantee of server: Memory and load.
func TestExcessiveClients(t *testing.T) {
	for _, load := range excessiveLoads {
		t.Run(load.name, func(t *testing.T) {
			ctx := interoptest.Context(t)
			m := startShared(ctx, t)
			other := loginAs(t, m, "b")
			held, err := lock.New(other, "b/held").Acquire(ctx)
			require.NoError(t, err)

			loading, stop := context.WithTimeout(ctx, 5*overloadFor)
			defer stop()
			e := newExcessive(loading, t, m, load.user)
			var wg sync.WaitGroup
			wg.Go(func() { load.run(e) })
			end := time.Now().Add(overloadFor)
			rounds, slowest := behaveUntil(ctx, t, other, func() bool {
				return loading.Err() != nil || time.Now().After(end) && e.count(load.expect) > 0
			})
			newcomer, err := lock.New(loginAs(t, m, "b"), "b/new").Acquire(ctx)
			if assert.NoError(t, err, "a new client of the other user") {
				assert.NoError(t, newcomer.Release(ctx))
			}
			stop()
			wg.Wait()
			e.close()

			usage, err := m.Usage()
			require.NoError(t, err, m.Output())
			t.Logf("peak %d of %d MiB; the other user's %d rounds took up to %v; %v", usage.PeakRSS>>20, advisedMemory>>20, rounds, slowest, e)
			assert.Less(t, usage.PeakRSS, int64(advisedMemory))
			assert.NoError(t, context.Cause(held.Context()))
			assert.Positive(t, e.count(load.expect), "no call of the load ended with %q", load.expect)
			_, err = loginAs(t, m, "a").Put(ctx, "a/after", nil)
			assert.NoError(t, err, "the excessive user is served again")
		})
	}
}

// behaveUntil acquires and releases a lock and writes a key, until done. Each round has the holder's TTL.
func behaveUntil(ctx context.Context, t *testing.T, c *client.Client, done func() bool) (rounds int, slowest time.Duration) {
	for ; !done() && backoff.Sleep(ctx, 20*time.Millisecond); rounds++ {
		began := time.Now()
		round, cancel := context.WithTimeout(ctx, overloadTTL)
		held, err := lock.New(c, "b/again").Acquire(round)
		if err == nil {
			if _, err = c.Put(round, "b/key", []byte("value")); err == nil {
				err = held.Release(round)
			}
		}
		cancel()
		if slowest = max(slowest, time.Since(began)); !assert.NoError(t, err, "the other user") {
			break
		}
	}
	return rounds, slowest
}

// startShared starts a member with the users a and b, each with its own prefix, and a's data.
func startShared(ctx context.Context, t *testing.T) *harness.Member {
	cluster, err := harness.Start(ctx, harness.Config{
		Kind: harness.Latchkey, Env: []string{fmt.Sprint("GOMEMLIMIT=", advisedMemory*9/10)},
		Flags: []string{fmt.Sprint("--quota-backend-bytes=", overloadQuota), fmt.Sprint("--response-memory-bytes=", overloadBudget), "--bcrypt-cost=4"},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cluster.Close()) })
	c := loginAs(t, cluster.Members[0], "")
	for i := range largeKeys {
		_, err := c.Put(ctx, fmt.Sprintf("a/v/%03d", i), make([]byte, 100_000))
		require.NoError(t, err)
	}
	const nested = 50
	for i := 0; i < smallKeys; {
		txn := c.Txn()
		for range nested {
			puts := make([]client.Op, nested)
			for k := range puts {
				puts[k], i = client.OpPut(fmt.Sprintf("a/k/%06d", i), nil), i+1
			}
			txn.Then(client.OpTxn(nil, puts, nil))
		}
		_, err := txn.Commit(ctx)
		require.NoError(t, err)
	}
	for _, user := range []string{"root", "a", "b"} {
		require.NoError(t, c.AddUser(ctx, user, "password"))
		require.NoError(t, c.AddRole(ctx, user))
		require.NoError(t, c.GrantPermission(ctx, user, client.ReadWrite, user+"/", client.Prefix()))
		require.NoError(t, c.GrantRole(ctx, user, user))
	}
	require.NoError(t, c.EnableAuth(ctx))
	return cluster.Members[0]
}

func loginAs(t *testing.T, m *harness.Member, user string) *client.Client {
	cfg := client.Config{Endpoints: []string{m.ClientURL}, SessionTTL: overloadTTL}
	if user != "" {
		cfg.Username, cfg.Password = user, "password"
	}
	c, err := client.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}
