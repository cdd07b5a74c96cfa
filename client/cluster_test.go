package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func connect(t *testing.T, cfg client.Config) (context.Context, *client.Client) {
	c, err := client.New(cfg)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(func() { cancel(); _ = c.Close() })
	return ctx, c
}

// watchEnd returns, once the watch is established, a channel with the error that ends it.
func watchEnd(ctx context.Context, c *client.Client, key string) <-chan error {
	established, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for batch, err := range c.WatchBatches(ctx, key) {
			if batch.Created {
				close(established)
			} else if err != nil {
				ended <- err
			}
		}
	}()
	<-established
	return ended
}

func TestAChangedClusterEndsSessionsAndWatches(t *testing.T) {
	for name, bump := range map[string]int64{"re-created": 0, "restored": -1, "restored with a bump": 1000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				cl := servertest.One(t)
				ctx, c := connect(t, client.Config{Endpoints: cl.Endpoints(), Dialer: memnet.Dial, SessionTTL: 30 * time.Second})
				s, err := c.Session(ctx)
				require.NoError(t, err)
				ended := watchEnd(ctx, c, "quiet")
				file, err := os.Create(filepath.Join(t.TempDir(), "snapshot.db"))
				require.NoError(t, err)
				_, err = c.Snapshot(ctx, file)
				require.NoError(t, errors.Join(err, file.Close()))
				_, err = c.Put(ctx, "k", nil)
				require.NoError(t, err)

				cl.Kill(0)
				cl.Restart(0)
				_, err = c.Get(ctx, "k")
				require.NoError(t, err)
				require.Zero(t, c.Epoch(), "a restart is no change")

				cl.Kill(0)
				cfg := cl.Config(0)
				cfg.DataDir = t.TempDir()
				if bump != 0 {
					_, err = server.Restore(server.RestoreConfig{
						Snapshot: file.Name(), Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster,
						AdvertisePeerURLs: cfg.ListenPeerURLs, BumpRevision: bump,
					})
					require.NoError(t, err)
				}
				cl.Restart(0)
				res, err := c.Get(ctx, "k")
				require.NoError(t, err)
				require.EqualValues(t, 1, c.Epoch(), "before the first result of the new cluster")
				require.Equal(t, res.Revision, c.Seen())
				require.ErrorIs(t, s.Err(), client.ErrClusterChanged)
				require.ErrorIs(t, s.Err(), client.ErrSessionLost)
				require.ErrorIs(t, <-ended, client.ErrClusterChanged)
				next, err := c.Session(ctx)
				require.NoError(t, err)
				require.NotEqual(t, s.ID(), next.ID())
			})
		})
	}
}

// The key has the same ModRevision in both clusters, so the commit's own condition would hold.
func TestUpdateRunsAgainInAChangedCluster(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cl := servertest.One(t)
		ctx, c := connect(t, client.Config{Endpoints: cl.Endpoints(), Dialer: memnet.Dial})
		for _, key := range []string{"k", "other"} {
			_, err := c.Put(ctx, key, []byte("old"))
			require.NoError(t, err)
		}
		var read []string
		require.NoError(t, c.Update(ctx, func(tx *client.Tx) error {
			kv, err := tx.Get("k")
			if read = append(read, string(kv.Value)); len(read) == 1 {
				cl.Kill(0)
				cl.Config(0).DataDir = t.TempDir()
				cl.Restart(0)
				_, err = cl.Member(0).Client().Put(ctx, "k", []byte("new"))
			}
			tx.Put("k", nil)
			return err
		}))
		require.Equal(t, []string{"old", "new"}, read)
	})
}

func TestOneAddressIsDialedAgainWhenItsMemberCannotServe(t *testing.T) {
	t.Parallel()
	for name, useless := range map[string]func(t *testing.T) string{
		"no leader": func(t *testing.T) string {
			cl := servertest.Three(t)
			leader := cl.Leader()
			cl.Kill((leader + 1) % 3)
			cl.Kill(leader)
			return cl.Endpoints()[(leader+2)%3]
		},
		"a learner": func(t *testing.T) string {
			cl := servertest.One(t)
			learner := cl.Add(true)
			return cl.Endpoints()[learner]
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				first, rest := useless(t), servertest.One(t).Endpoints()[0]
				var dialed atomic.Bool
				balancer := func(ctx context.Context, _ string) (net.Conn, error) {
					if dialed.Swap(true) {
						return memnet.Dial(ctx, rest)
					}
					return memnet.Dial(ctx, first)
				}
				ctx, c := connect(t, client.Config{Endpoints: []string{"balancer:2379"}, Dialer: balancer})
				_, err := c.Get(ctx, "k")
				require.NoError(t, err)
			})
		})
	}
}

func TestFallbackOnAdvertisedURLs(t *testing.T) {
	t.Parallel()
	client.WithoutDialer(t, func(t *testing.T, dial []grpc.DialOption) {
		cl := servertest.Three(t)
		ctx, c := connect(t, client.Config{Endpoints: cl.Endpoints()[:1], DialOptions: dial})
		_, strict := connect(t, client.Config{Endpoints: cl.Endpoints()[:1], DisableFallback: true, RequestTimeout: 3 * time.Second, DialOptions: dial})
		for _, c := range []*client.Client{c, strict} {
			require.NoError(t, client.CheckCluster(ctx, c))
		}
		cl.Kill(0)
		_, err := strict.Get(context.WithoutCancel(ctx), "k")
		require.ErrorIs(t, err, client.ErrUnavailable)
		require.ErrorContains(t, err, "refused")
		_, err = c.Get(ctx, "k")
		require.NoError(t, err)
		require.Equal(t, cl.Endpoints()[:1], c.Endpoints())
		require.Zero(t, c.Epoch())
	})
}

func TestThePeerPortIsNamedAsALikelyMistake(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cl := servertest.One(t)
		ctx, c := connect(t, client.Config{Endpoints: cl.Config(0).ListenPeerURLs, Dialer: memnet.Dial, RequestTimeout: 3 * time.Second})
		_, err := c.Get(context.WithoutCancel(ctx), "k")
		require.ErrorContains(t, err, "peer port")
	})
}

func TestMarkersDoNotPileUpOrShow(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := connect(t, client.Config{Endpoints: servertest.One(t).Endpoints(), Dialer: memnet.Dial})
		const users, kept = 100, 16
		for i := range users {
			numbers := client.NewTyped[int](c.Namespace(fmt.Sprintf("user/%d/", i)), "")
			_, err := numbers.Update(ctx, "n", func(int, bool) (int, error) { return i, nil }, client.ExactlyOnce())
			require.NoError(t, err)
			items, _, err := numbers.List(ctx)
			require.NoError(t, err)
			require.Len(t, items, 1)
		}
		deleted := 0
		for ev, err := range c.Watch(ctx, "user/", client.Prefix(), client.FromRevision(1), client.WithoutPuts()) {
			require.NoError(t, err)
			require.True(t, client.IsMarker(ev.KV.Key), ev.KV.Key)
			if deleted++; deleted == users-kept {
				break
			}
		}
	})
}

// Guarantee of client: Unknown outcomes.
func TestOnlyARequestThatIsTooLargeIsCertain(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		limits := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1000), grpc.MaxCallSendMsgSize(2000))
		endpoints := servertest.One(t).Endpoints()
		ctx, c := connect(t, client.Config{Endpoints: endpoints, Dialer: memnet.Dial, DialOptions: []grpc.DialOption{limits}})
		_, unlimited := connect(t, client.Config{Endpoints: endpoints, Dialer: memnet.Dial})
		for size, c := range map[int]*client.Client{3000: c, 20 << 20: unlimited} {
			_, err := c.Put(ctx, "k", make([]byte, size))
			require.ErrorIs(t, err, client.ErrTooLarge)
			require.NotErrorIs(t, err, client.ErrUncertain)
		}
		_, err := c.Put(ctx, "k", make([]byte, 1500))
		require.NoError(t, err)
		_, err = c.Get(ctx, "k")
		require.ErrorIs(t, err, client.ErrTooLarge)
		require.NotErrorIs(t, err, client.ErrUncertain)
		_, err = c.Delete(ctx, "k", client.PrevKV())
		require.ErrorIs(t, err, client.ErrTooLarge)
		require.ErrorIs(t, err, client.ErrUncertain)
	})
}
