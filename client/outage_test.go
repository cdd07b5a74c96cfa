package client

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestAnOutageIsReportedOnceWithItsReason(t *testing.T) {
	for reason, set := range map[string]func(m *fakeMember, down bool){
		"refused": func(m *fakeMember, down bool) {
			if down {
				m.stop()
			} else {
				m.start()
			}
		},
		"no leader": func(m *fakeMember, down bool) {
			m.set(func(m *fakeMember) { m.noLeader = down })
			m.breakStreams()
		},
	} {
		var log logtest.Recorder
		logged := func(cfg *Config) { cfg.Logger = log.Logger(slog.LevelInfo) }
		inBubble(t, 1, logged, func(ctx context.Context, fake *fakeCluster, c *Client) {
			troubles, events := make(chan error, 10), make(chan error, 10)
			go func() {
				for _, err := range c.Watch(ctx, "k", OnTrouble(func(err error) { troubles <- err })) {
					events <- err
				}
			}()
			for outage := 1; outage <= 2; outage++ {
				synctest.Wait()
				require.NoError(t, c.Trouble())
				set(fake.members["a"], true)
				pass(time.Minute)
				require.Len(t, troubles, 1)
				require.ErrorContains(t, <-troubles, reason)
				require.ErrorContains(t, c.Trouble(), reason)
				requireErrorsName(ctx, t, c, reason)

				set(fake.members["a"], false)
				fake.put("k", "v")
				require.NoError(t, <-events)
				pass(time.Second)
				synctest.Wait() // another goroutine writes the log
				require.Len(t, log.Lines("cluster lost"), outage)
				require.Contains(t, log.Lines("cluster lost")[0], reason)
				require.Len(t, log.Lines("cluster regained"), outage)
			}
		})
	}
}

func TestErrorsNameTheOutageWhileTheClientReconnects(t *testing.T) {
	const dialTime = 100 * time.Millisecond
	var dials atomic.Int32
	slowDial := func(cfg *Config) {
		dial := cfg.Dialer
		cfg.Dialer = func(ctx context.Context, endpoint string) (net.Conn, error) {
			dials.Add(1)
			select {
			case <-time.After(dialTime):
				return dial(ctx, endpoint)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
	inBubble(t, 1, slowDial, func(ctx context.Context, fake *fakeCluster, c *Client) {
		fake.members["a"].set(func(m *fakeMember) { m.noLeader = true })
		pass(time.Second)
		for range 50 {
			limited, cancel := context.WithTimeout(ctx, dialTime/3)
			_, putErr := c.Put(limited, "k", nil)
			var watchErr error
			for _, err := range c.Watch(limited, "k") {
				watchErr = err
			}
			cancel()
			require.ErrorContains(t, watchErr, "no leader")
			require.ErrorContains(t, putErr, "no leader")
		}
		require.Greater(t, dials.Load(), int32(1), "the client has not reconnected")
	})
}

// requireErrorsName wants the reason in the error of every kind of call, also of those that wait behind another.
func requireErrorsName(ctx context.Context, t *testing.T, c *Client, reason string) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for i, call := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := c.Session(ctx); return err },
		func(ctx context.Context) error { _, err := c.Session(ctx); return err },
		func(ctx context.Context) error { _, err := c.Put(ctx, "k", nil); return err },
		func(ctx context.Context) error { _, err := c.KeepAliveOnce(ctx, 1); return err },
		func(ctx context.Context) (err error) {
			for _, err = range c.Watch(ctx, "k") {
			}
			return err
		},
	} {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Duration(10-i)*time.Second)
			defer cancel()
			if err := call(ctx); err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("call %d does not say %q: %v", i, reason, err)
			}
		})
		synctest.Wait()
	}
}

func TestALostLeaseIsRevokedWhenTheClusterReturns(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		fake.members["a"].stop()
		fake.store.mu.Lock()
		fake.store.leases[int64(s.ID())].timer.Stop() // leases do not expire without a leader
		fake.store.mu.Unlock()
		pass(testrun.Size(5*time.Minute, time.Hour, time.Hour))
		require.ErrorIs(t, s.Err(), ErrSessionExpired)
		require.ErrorContains(t, s.Err(), "refused")

		fake.members["a"].start()
		pass(2 * time.Second)
		fake.store.mu.Lock()
		defer fake.store.mu.Unlock()
		require.Empty(t, fake.store.leases)
	})
}

func TestSetEndpointsMovesSessionsAndWatches(t *testing.T) {
	first := func(cfg *Config) { cfg.Endpoints = []string{"a"} }
	inBubble(t, 3, first, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		events := make(chan error, 10)
		go func() {
			for _, err := range c.Watch(ctx, "k") {
				events <- err
			}
		}()
		synctest.Wait()
		require.ErrorContains(t, c.SetEndpoints("b", "ftp://c"), `scheme "ftp"`)
		require.ErrorContains(t, c.SetEndpoints(), "empty")
		require.Equal(t, []string{"a"}, c.Endpoints())

		require.NoError(t, c.SetEndpoints("b, c"))
		require.Equal(t, []string{"b", "c"}, c.Endpoints())
		pass(2 * drainTimeout)
		before := fake.members["a"].called("renew")
		pass(time.Minute)
		_, err = c.Put(ctx, "k", nil)
		require.NoError(t, err)
		require.NoError(t, <-events)
		require.Equal(t, Active, s.State())
		require.Equal(t, before, fake.members["a"].called("renew"))
		require.Zero(t, fake.members["a"].called("Put"))

		require.NoError(t, c.Close())
		require.ErrorIs(t, c.SetEndpoints("a"), ErrClosed)
	})
}
