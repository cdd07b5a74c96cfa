package cache_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

type account struct {
	Owner   string `json:"owner"`
	Balance int    `json:"balance"`
}

func keysOf[T any](items []client.Item[T]) (keys []string) {
	for _, item := range items {
		keys = append(keys, item.Key)
	}
	return keys
}

// holdEverything takes every kind of lock and election under "accounts/", with their helper keys.
func holdEverything(ctx context.Context, t *testing.T, c *client.Client) *election.Leadership[account] {
	must(lock.New(c, "accounts/1", lock.WithOwner("ada"), lock.WithInfo("audit"), lock.WithDelay(time.Second)).Acquire(ctx))
	must(lock.New(c, "accounts/2").OncePer(time.Hour).Acquire(ctx))
	must(lock.NewRW(c, "accounts/3").RLock(ctx))
	must(lock.NewRW(c, "accounts/4").Lock(ctx))
	must(lock.NewSemaphore(c, "accounts/5", 3).Acquire(ctx, 2))
	for _, name := range []string{"accounts/1", "accounts/3"} {
		require.NoError(t, lock.RequestRelease(ctx, c, name, lock.Request{Reason: "deploy"}))
	}
	etcd := must(c.Session(ctx)).ID()
	must(c.Put(ctx, "accounts/6/"+etcd.String(), nil, client.WithLease(etcd)))
	return must(election.New[account](c, "accounts/7", election.WithPriority(2)).Campaign(ctx, account{}))
}

// eventsUntil returns the events before that of the key "end".
func eventsUntil(t *testing.T, events iter.Seq2[client.TypedEvent[account], error]) (seen []string) {
	for ev, err := range events {
		require.NoError(t, err)
		if ev.Item.Key == "end" {
			break
		}
		seen = append(seen, fmt.Sprint(ev.Type, " ", ev.Item.Key))
	}
	return seen
}

// Guarantee of client: Keys of recipes.
func TestKeysOfRecipesAreNotData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, member := t.Context(), fixture.Start(t)
		c, holder := member.Client().Namespace("shop/"), member.Client().Namespace("shop/")
		accounts := client.NewTyped[account](c, "accounts/")
		session := must(c.NewSession(ctx))
		own := "service/" + session.ID().String()
		data := []string{"1", "8", "9.limit", own}
		for _, key := range data {
			must(accounts.Put(ctx, key, account{Owner: "ada"}, client.WithLease(session.ID())))
		}
		early, earlyEvents := must(cache.New[account](c, "accounts/")), accounts.Watch(ctx, "", client.Prefix())
		defer early.Close()
		require.NoError(t, early.WaitSynced(ctx))

		leader := holdEverything(ctx, t, holder)
		late, lateEvents := must(cache.New[account](c, "accounts/")), accounts.Watch(ctx, "", client.Prefix())
		defer late.Close()
		require.NoError(t, late.WaitSynced(ctx))
		require.NoError(t, leader.Proclaim(ctx, account{Balance: 1}))

		items, _, err := accounts.List(ctx)
		require.NoError(t, err)
		require.Equal(t, data, keysOf(items))
		for _, copied := range []*cache.Cache[account]{early, late} {
			require.NoError(t, copied.Sync(ctx))
			require.Equal(t, data, slices.Sorted(maps.Keys(maps.Collect(copied.All()))))
			require.Empty(t, maps.Collect(copied.View().Rejected()))
		}
		for limit := 1; limit <= len(data)+1; limit++ {
			require.NoError(t, c.Update(ctx, func(tx *client.Tx) error {
				items, err := accounts.ListTx(tx, client.Limit(int64(limit)))
				require.Equal(t, data[:min(limit, len(data))], keysOf(items))
				return err
			}))
		}

		raw := must(c.Get(ctx, "accounts/", client.Prefix())).KVs
		require.Len(t, raw, len(data)+12)
		for _, kv := range raw {
			if key := strings.TrimPrefix(kv.Key, "accounts/"); !slices.Contains(data, key) {
				checkUntouchable(t, c, accounts, key, kv.ModRevision)
			}
		}
		require.Equal(t, raw, must(c.Get(ctx, "accounts/", client.Prefix())).KVs)

		// The program's own keys can be written in every way, whatever their names.
		must(accounts.Get(ctx, own))
		must(accounts.Put(ctx, "9.limit", account{}))
		require.NoError(t, c.Update(ctx, func(tx *client.Tx) error { return accounts.PutTx(tx, own, account{}) }))
		must(accounts.Put(ctx, own, account{}, client.WithLease(session.ID())))
		require.True(t, must(accounts.Delete(ctx, own)))

		require.NoError(t, holder.Close())
		must(accounts.Put(ctx, "end", account{}))
		want := []string{"put 9.limit", "put " + own, "put " + own, "delete " + own}
		require.Equal(t, want, eventsUntil(t, earlyEvents))
		require.Equal(t, want, eventsUntil(t, lateEvents))
	})
}

func checkUntouchable(t *testing.T, c *client.Client, accounts *client.Typed[account], key string, rev client.Revision) {
	ctx := t.Context()
	_, err := accounts.Get(ctx, key)
	require.ErrorIs(t, err, client.ErrNotFound, key)
	err = c.Update(ctx, func(tx *client.Tx) error { _, err := accounts.GetTx(tx, key); return err })
	require.ErrorIs(t, err, client.ErrNotFound, key)

	errOf := func(_ any, err error) error { return err }
	for i, err := range []error{
		errOf(accounts.Put(ctx, key, account{})),
		errOf(accounts.CompareAndSwap(ctx, key, rev, account{})),
		errOf(accounts.Update(ctx, key, func(a account, _ bool) (account, error) { return a, nil })),
		errOf(accounts.Delete(ctx, key)),
		accounts.CompareAndDelete(ctx, key, rev),
		c.Update(ctx, func(tx *client.Tx) error { return accounts.PutTx(tx, key, account{}) }),
		c.Update(ctx, func(tx *client.Tx) error { accounts.DeleteTx(tx, key); return errOf(accounts.ListTx(tx)) }),
	} {
		require.ErrorIs(t, err, client.ErrInvalid, "write %d of %s", i, key)
	}
}

// The keys that a typed list skips do not count towards the server's limit of conditions.
func TestManyLocksDoNotFailATypedTransaction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		accounts := client.NewTyped[account](c, "accounts/")
		for i := range 130 {
			must(lock.New(c, fmt.Sprint("accounts/", i)).Acquire(ctx))
		}
		require.NoError(t, c.Update(ctx, func(tx *client.Tx) error {
			require.Empty(t, must(accounts.ListTx(tx)))
			return accounts.PutTx(tx, "7", account{})
		}))
	})
}

// A value that could be a semaphore's limit or an etcd lock is data for a program that stores such values.
func TestValuesThatResembleARecipesAreData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		quotas := client.NewTyped[map[string]int](c, "quotas/")
		must(quotas.Put(ctx, "api.limit", map[string]int{"limit": 5}))
		must(quotas.Get(ctx, "api.limit"))

		lease := must(c.Session(ctx)).ID()
		services := client.NewTyped(c, "services/", client.Raw())
		for _, value := range []string{"", "{}", "10.0.0.1:80", `{"id":"a"}`, `{"owner":"ada","id":"a"}`, `{"owner":"ada","addr":"a"}`} {
			must(services.Put(ctx, "api/"+lease.String(), []byte(value), client.WithLease(lease)))
			require.Equal(t, value, string(must(services.Get(ctx, "api/"+lease.String())).Value))
		}
	})
}

// A type whose fields are all a lock's too does not hide the program's own values, and still hides other locks.
func TestTypeThatResemblesALockIsData(t *testing.T) {
	type instance struct {
		Owner string `json:"owner"`
		Mode  string `json:"mode"`
	}
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		lease := must(c.Session(ctx)).ID()
		own, instances := "api/"+lease.String(), client.NewTyped[instance](c, "services/")
		must(instances.Put(ctx, own, instance{Owner: "ada", Mode: "active"}, client.WithLease(lease)))
		must(lock.New(c, "services/a").Acquire(ctx))
		must(lock.New(c, "services/b", lock.WithOwner("ada")).Acquire(ctx))

		items, _, err := instances.List(ctx)
		require.NoError(t, err)
		require.Equal(t, []string{own}, keysOf(items))
		require.True(t, must(instances.Delete(ctx, own)))
		raw, _, err := client.NewTyped(c, "services/", client.Raw()).List(ctx)
		require.NoError(t, err)
		require.Empty(t, raw)
	})
}

// typedWrites are all ways to write a value to an existing key, which has the lease and keeps it.
func typedWrites(ctx context.Context, c *client.Client, values *client.Typed[[]byte], kv client.KV) map[string]error {
	errOf := func(_ client.Revision, err error) error { return err }
	inTx := func(opt client.PutOption) error {
		return c.Update(ctx, func(tx *client.Tx) error {
			_ = values.PutTx(tx, kv.Key, kv.Value, opt) // the transaction fails all the same
			return nil
		})
	}
	leased := client.WithLease(kv.Lease)
	_, updateErr := values.Update(ctx, kv.Key, func([]byte, bool) ([]byte, error) { return kv.Value, nil })
	return map[string]error{
		"Update":                    updateErr,
		"Create":                    errOf(values.Create(ctx, kv.Key, kv.Value, leased)),
		"Put":                       errOf(values.Put(ctx, kv.Key, kv.Value, leased)),
		"Put, KeepLease":            errOf(values.Put(ctx, kv.Key, kv.Value, client.KeepLease())),
		"CompareAndSwap":            errOf(values.CompareAndSwap(ctx, kv.Key, kv.ModRevision, kv.Value, leased)),
		"CompareAndSwap, KeepLease": errOf(values.CompareAndSwap(ctx, kv.Key, kv.ModRevision, kv.Value, client.KeepLease())),
		"PutTx":                     inTx(leased),
		"PutTx, KeepLease":          inTx(client.KeepLease()),
	}
}

// Guarantee of client: Typed writes.
func TestWriteThatReadsWouldSkipIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		lease := must(c.Session(ctx)).ID()
		id := lease.String()
		values := client.NewTyped(c, "v/", client.Raw())
		must(election.New[string](c, "v/election").Campaign(ctx, "a"))
		for key, value := range map[string]string{
			id:                         `{"owner":"ada"}`,
			"a/" + id + ".2":           `{"owner":"ada","mode":"r"}`,
			"a.prio/" + id:             `{"priority":1}`,
			"a.delay":                  `{"token":1,"lease":2}`,
			"a.once":                   `{"owner":"ada","at":1,"period":2}`,
			"a.next":                   `{"to":"ada","term":1}`,
			"a.req/7":                  `{"by":"ada"}`,
			"a.unhealthy/b":            `{"unhealthy":true,"error":"down"}`,
			"election/" + id:           "b",
			"latchkey.tx/" + id + "/1": "b",
		} {
			rev := must(c.Put(ctx, "v/"+key, []byte("old"), client.WithLease(lease))).Revision
			kv := client.KV{Key: key, Value: []byte(value), Lease: lease, ModRevision: rev}
			for name, err := range typedWrites(ctx, c, values, kv) {
				require.ErrorIs(t, err, client.ErrInvalid, "%s of %s", name, key)
			}
			require.Equal(t, rev, must(c.GetOne(ctx, "v/"+key)).ModRevision)
		}
	})
}

// A value that resembles a lock's is data until its key gets the lease that it is named after.
func TestWriteIsJudgedWithWhatItKeeps(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		lease := must(c.Session(ctx)).ID()
		key := lease.String()
		value := []byte(`{"owner":"ada"}`)
		values := client.NewTyped(c, "v/", client.Raw())
		must(values.Put(ctx, key, value))
		must(values.Put(ctx, key, value, client.KeepLease()))

		_, err := values.Put(ctx, key, nil, client.KeepValue(), client.WithLease(lease))
		require.ErrorIs(t, err, client.ErrInvalid)
		err = c.Update(ctx, func(tx *client.Tx) error {
			require.NoError(t, values.PutTx(tx, key, []byte("plain"), client.WithLease(lease)))
			return values.PutTx(tx, key, value, client.KeepLease())
		})
		require.ErrorIs(t, err, client.ErrInvalid)
		require.Equal(t, value, must(values.Get(ctx, key)).Value)
	})
}

// A typed watch that is left within a revision continues with the rest of it, and still skips the recipes' keys.
func TestLaterLoopContinuesWithinARevision(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := fixture.Start(t).Client()
		accounts := client.NewTyped[account](c, "accounts/")
		events := accounts.Watch(ctx, "", client.Prefix())
		put := func(key string) client.Op { return client.OpPut("accounts/"+key, []byte("{}")) }
		must(c.Txn().Then(put("a"), put("end"), put("z")).Commit(ctx))
		require.Equal(t, []string{"put a"}, eventsUntil(t, events))
		holdEverything(ctx, t, c)
		must(c.Txn().Then(put("b"), put("end")).Commit(ctx))
		require.Equal(t, []string{"put z", "put b"}, eventsUntil(t, events))
	})
}

// decoder is the codec of a program that only reads.
type decoder struct{}

func (decoder) Encode(string) ([]byte, error) { return nil, errors.ErrUnsupported }

func (decoder) Decode(b []byte) (string, error) { return string(b), nil }

func TestValuesFromOtherWritersAreData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), fixture.Start(t).Client()
		must(c.Put(ctx, "quotas/api.limit", []byte(`{"limit": 5}`)))
		require.Equal(t, 5, must(client.NewTyped[map[string]int](c, "quotas/").Get(ctx, "api.limit")).Value["limit"])

		lease := must(c.Session(ctx)).ID()
		must(c.Put(ctx, "alive/"+lease.String(), nil, client.WithLease(lease)))
		must(client.NewTyped[string](c, "alive/", decoder{}).Get(ctx, lease.String()))
	})
}

func TestLongestDurationMeansForeverOrIsRefused(t *testing.T) {
	const longest = time.Duration(math.MaxInt64)
	bubble.Test(t, func(t *testing.T) {
		ctx, member := t.Context(), fixture.Start(t)
		c, _ := member.ClientWith(client.Config{DialTimeout: longest, RequestTimeout: longest, SessionTTL: longest})
		_, err := c.Grant(ctx, longest)
		require.Error(t, err)
		_, err = lock.New(c, "once").OncePer(longest).Acquire(ctx)
		require.ErrorIs(t, err, lock.ErrPeriod)

		session := must(c.NewSession(ctx, client.SessionTTL(longest)))
		held := must(lock.New(c, "lock", lock.WithDelay(longest), lock.WithSession(session)).Acquire(ctx))
		healthy := election.WithHealth(func(ctx context.Context) error { return ctx.Err() }, longest)
		leader := must(election.New[string](c, "election", healthy).Campaign(ctx, "a"))
		persistent := must(cache.NewPersistent(c, "key", 1))
		require.NoError(t, persistent.Wait(ctx))
		must(counter.NewInt64(c, "n").Add(ctx, 1))
		seen := c.Seen()
		member.Elapse(time.Minute)
		synctest.Wait()
		require.Equal(t, seen, c.Seen())
		require.Equal(t, client.Active, session.State())
		require.Greater(t, held.Remaining(), 50*365*24*time.Hour)
		require.NoError(t, leader.Context().Err())
		require.NoError(t, held.Release(ctx))
		require.NoError(t, leader.Resign(ctx))
		require.NoError(t, persistent.Close(ctx))
	})
}

func TestSyncWaitsThroughAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, cut := fixture.Start(t).CuttableClient()
		copied := must(cache.New[int](c, "n/"))
		defer copied.Close()
		require.NoError(t, copied.WaitSynced(t.Context()))
		cut(4 * c.RequestTimeout())
		require.NoError(t, copied.Sync(t.Context()))
	})
}

// useBarriers leaves every kind of key of barriers, gates and latches under "accounts/".
func useBarriers(ctx context.Context, t *testing.T, c *client.Client) {
	entered := make(chan *barrier.Inside)
	double := barrier.NewDouble(c, "accounts/1", 2)
	go func() { entered <- must(double.Enter(ctx)) }()
	must(double.Enter(ctx))
	ended, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorIs(t, (<-entered).Leave(ended), client.ErrUncertain)

	phaser := barrier.NewPhaser(c, "accounts/2")
	must(phaser.Register(ctx))
	require.NoError(t, must(phaser.Register(ctx)).ArriveAndDeregister(ctx))
	require.NoError(t, must(phaser.Register(ctx)).Fail(ctx, nil))
	action := barrier.WithAction(func(context.Context, *barrier.Trip) error { return nil })
	must(must(barrier.NewCyclic(c, "accounts/3", 1, action).Join(ctx)).Await(ctx))

	latch := barrier.NewLatch(c, "accounts/4")
	must(latch.Init(ctx, 2))
	must(latch.CountDown(ctx, "7"))
	must(latch.CountDown(ctx, "host"))
	require.NoError(t, barrier.NewGate(c, "accounts/5").Hold(ctx))
	require.NoError(t, barrier.NewGate(c, "accounts/6", barrier.WithSession(must(c.Session(ctx)))).Hold(ctx))
	synctest.Wait()
}

// Guarantee of client: Keys of recipes.
func TestKeysOfBarriersAreNotData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, member := t.Context(), fixture.Start(t)
		c := member.Client()
		accounts := client.NewTyped[account](c, "accounts/")
		data := []string{"1", "x.count", "x.downs", "x.gen", "x.open", "x/d/a", "x/g/c/came", "x/g/f/1a2b3c4d5e.1"}
		for _, key := range data {
			must(accounts.Put(ctx, key, account{}))
			must(accounts.Put(ctx, key, account{Owner: "ada"}))
		}
		copied, events := must(cache.New[account](c, "accounts/")), accounts.Watch(ctx, "", client.Prefix())
		defer copied.Close()
		synctest.Wait()
		useBarriers(ctx, t, member.Client())

		items, _, err := accounts.List(ctx)
		require.NoError(t, err)
		require.Equal(t, data, keysOf(items))
		require.NoError(t, copied.Sync(ctx))
		require.Equal(t, data, slices.Sorted(maps.Keys(maps.Collect(copied.All()))))
		require.Empty(t, maps.Collect(copied.View().Rejected()))
		for _, kv := range must(c.Get(ctx, "accounts/", client.Prefix())).KVs {
			key := strings.TrimPrefix(kv.Key, "accounts/")
			isGate := key == "5" || key == "6" // its name does not show that a write has to be checked
			if !slices.Contains(data, key) && !isGate {
				checkUntouchable(t, c, accounts, key, kv.ModRevision)
			}
		}
		require.NoError(t, barrier.NewDouble(c, "accounts/1", 2).Reset(ctx))
		require.NoError(t, barrier.NewLatch(c, "accounts/4").Delete(ctx))
		require.NoError(t, barrier.NewGate(c, "accounts/5").Open(ctx))
		must(accounts.Put(ctx, "end", account{}))
		require.Empty(t, eventsUntil(t, events))

		// A latch's count looks like a program's number.
		counts := client.NewTyped[int](c, "words/")
		must(counts.Put(ctx, "the.count", 3))
		require.Equal(t, 3, must(counts.Get(ctx, "the.count")).Value)
	})
}
