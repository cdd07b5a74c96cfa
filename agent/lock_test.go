package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Guarantee of agent: The same recipes.
func TestSemaphoreIsSharedWithGo(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		permit, err := lock.NewSemaphore(c.c, "api", 3).Acquire(t.Context(), 1)
		require.NoError(t, err)
		two := s.do(200, "POST lock/api?limit=3&permits=2&owner=billing", "").next()
		require.Zero(t, two.Token)
		s.refused(errHeld, "POST lock/api?limit=3&wait=0", "")
		s.refused(errHeld, "POST lock/api?limit=3&wait=1s", "")
		require.Contains(t, s.refused(errConflict, "POST lock/api?limit=4", "").Detail, "limit")
		s.refused(errConflict, "POST lock/api", "")

		waiter := s.waiter("POST lock/api?limit=3")
		require.NoError(t, permit.Release(t.Context()))
		await(t, waiter, 200)
		_, err = lock.NewSemaphore(c.c, "api", 3).TryAcquire(t.Context(), 1)
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// Guarantee of agent: The same recipes.
func TestReadWriteLockIsSharedWithGo(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{}).withoutPadding()
		reader := s.do(200, "POST lock/doc?mode=read", "").next()
		inGo, err := lock.NewRW(c.c, "doc").TryRLock(t.Context())
		require.NoError(t, err)
		s.refused(errHeld, "POST lock/doc?mode=write&wait=0", "")

		waiter := s.waiter("POST lock/doc?mode=write")
		s.do(204, "POST release/"+reader.Receipt, "")
		require.Empty(t, waiter)
		require.NoError(t, inGo.Release(t.Context()))
		require.Greater(t, await(t, waiter, 200).next().Token, reader.Token)
		s.refused(errHeld, "POST lock/doc?mode=read&wait=0", "")
	})
}

func TestWaitersOfAnyKindLeaveRoomForOtherLocks(t *testing.T) {
	for _, query := range []string{"limit=1", "mode=write", "mode=read"} {
		t.Run(query, func(t *testing.T) {
			inCluster(t, func(_ *testing.T, c *cluster) {
				p := c.sidecar(Config{}).connect()
				holder := "mode=write"
				if query == "limit=1" {
					holder = query
				}
				p.order("lock", "busy", "query", holder)
				p.expect(eventHeld)
				for range claimTurns + 10 {
					p.order("lock", "busy", "query", query)
				}
				p.expectNothing(10 * time.Second)
				p.order("lock", "free")
				p.expect(eventHeld)
			})
		})
	}
}

func TestBadKindOfLockIsRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for query, phrase := range map[string]string{
			"limit=0": `limit="0"`, "limit=2&permits=3": "3", "permits=2": "needs the parameter limit",
			"mode=read&limit=2": "cannot be combined", "mode=shared": "read or write",
		} {
			require.Contains(t, s.refused(errInvalid, "POST lock/a?"+query, "").Detail, phrase)
		}
	})
}
