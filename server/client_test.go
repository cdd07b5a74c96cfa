package server_test

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/clienttest"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/integration"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// What the typed client promises, on one member and on three.
func TestClient(t *testing.T) {
	t.Parallel()
	t.Run("one", func(t *testing.T) {
		t.Parallel()
		clienttest.Run(t, fixture.SuiteEndpoints(t, 1))
	})
	if !integration.Enabled {
		return // three members for each case take too much CPU time
	}
	t.Run("three", func(t *testing.T) {
		t.Parallel()
		// An election on a busy machine would leave a write uncertain.
		steady := servertest.WithConfig(func(c *server.Config) { c.ElectionTimeout = 2 * time.Second })
		clienttest.Run(t, fixture.SuiteEndpoints(t, 3, steady))
	})
}

func TestOwnClientIsReplacedAfterCloseAndNeverNil(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		m := cluster.Member(0)
		for _, get := range []func() *client.Client{m.Client, cluster.Client} {
			require.Same(t, get(), get())
			require.NoError(t, get().Close())
			_, err := get().Put(testContext(t), "k", nil)
			require.NoError(t, err)
		}
		cluster.Stop(0)
		cluster.Restart(0)
		unused := cluster.Member(0)
		cluster.Kill(0)
		for _, c := range []*client.Client{m.Client(), unused.Client()} {
			_, err := c.Get(t.Context(), "k")
			require.ErrorIs(t, err, client.ErrClosed)
		}
	})
}

// Stop waits for the functions of the member's client, and of one that a user is closing, and serves them meanwhile.
func TestStopServesRunningFunctions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := servertest.One(t).Member(0)
		results := make(chan error, 2)
		var sessions []*client.Session
		var leaves []func()
		for range 2 {
			s, err := m.Client().Session(testContext(t))
			require.NoError(t, err)
			leave, err := s.Enter()
			require.NoError(t, err)
			sessions = append(sessions, s)
			leaves = append(leaves, leave)
			end := m.Client().Close
			if len(sessions) == 2 {
				end = func() error { return m.Stop(t.Context()) }
			}
			go func() { results <- end() }()
			<-s.Context().Done()
		}
		_, err := m.Client().Put(testContext(t), "last", nil)
		require.NoError(t, err)
		leaves[1]()
		_, err = sessions[0].Client().Put(testContext(t), "first", nil)
		require.NoError(t, err)
		leaves[0]()
		require.NoError(t, <-results)
		require.NoError(t, <-results)
	})
}

func TestWholeClusterRestarts(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.Three(t)
		_, err := cluster.Client().Put(testContext(t), "k", nil)
		require.NoError(t, err)
		for i := range 3 {
			cluster.Kill(i)
		}
		for i := range 3 {
			cluster.Restart(i)
		}
		for i := range 3 {
			select {
			case <-cluster.Member(i).Ready():
			default:
				t.Errorf("member %d has not joined", i)
			}
		}
		_, err = cluster.Client().GetOne(testContext(t), "k")
		require.NoError(t, err)
	})
}

func TestStopWithAnEndedContextHandsOver(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var handedOver atomic.Bool
		cluster := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			c.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
				if a.Key == slog.MessageKey && a.Value.String() == "leadership transfer finished" {
					handedOver.Store(true)
				}
				return a
			}}))
		}))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		leader := cluster.Member(cluster.Leader())
		began := time.Now()
		require.NoError(t, leader.Stop(ctx))
		require.True(t, handedOver.Load() || time.Since(began) >= 2*time.Second, "Stop has not waited for the transfer")
	})
}
