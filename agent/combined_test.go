package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func plainItems(n int) []queue.Item[[]byte] { return make([]queue.Item[[]byte], n) }

// combine makes a combined request of so many jobs to the queue "q", which must succeed.
func (s *sidecar) combine(caller string, number uint64, jobs int) []queue.ID {
	s.t.Helper()
	ids, err := s.enqueueCombined(s.t.Context(), "q", caller, number, plainItems(jobs))
	require.NoError(s.t, err)
	require.Len(s.t, ids, jobs)
	return ids
}

// enqueueWithKey enqueues a job to the queue "q" with an Idempotency-Key, and returns its ID.
func (s *sidecar) enqueueWithKey(status int, key string) queue.ID {
	s.t.Helper()
	added := s.do(status, "POST enqueue/q", "", "Idempotency-Key", key).next()
	require.Equal(s.t, status == 200, added.Duplicate)
	return queue.ID(added.ID)
}

func (c *cluster) readyJobs(name string) int {
	stats, err := c.queue(name).Stats(c.t.Context())
	require.NoError(c.t, err)
	return stats.Ready
}

func TestKeyOfACombinedJobFindsItOnAnyAgent(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		first, second := c.sidecar(Config{}), c.sidecar(Config{})
		first.combine("a", 1, 1)
		ids := first.combine("a", 2, 2)
		c.Elapse(idempotencyWindow)
		require.Equal(t, ids[1], second.enqueueWithKey(200, "latchkey:a:2:1"))
		require.Equal(t, ids[0], second.enqueueWithKey(200, "latchkey:a:2:0"))
		require.Equal(t, 3, c.readyJobs("q"))

		c.Elapse(2 * time.Minute)
		require.NotEqual(t, ids[0], second.enqueueWithKey(201, "latchkey:a:2:0"), "the window is over")
	})
}

func TestKeyOfACombinedJobVoidsARequestThatHasNotArrived(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		id := s.enqueueWithKey(201, "latchkey:a:1:0")
		_, err := s.enqueueCombined(t.Context(), "q", "a", 1, plainItems(2))
		require.Equal(t, errConflict, typeOf(err))
		require.Equal(t, id, s.enqueueWithKey(200, "latchkey:a:1:0"))
		s.enqueueWithKey(201, "latchkey:a:1:1")
		require.Equal(t, 2, c.readyJobs("q"))
	})
}

func TestKeyOfACombinedJobIsOrdinaryElsewhere(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.combine("a", 1, 1)
		for _, add := range []string{"POST enqueue/other", "POST publish/t?max-age=1h"} {
			s.do(201, add, "", "Idempotency-Key", "latchkey:a:1:0")
			s.do(200, add, "", "Idempotency-Key", "latchkey:a:1:0")
		}
	})
}

func TestInventedKeysAddOneJobEach(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		applied := s.combine("a", 1, 1)
		invented := []string{
			"latchkey:order:17:0", "latchkey:order:12:0", "latchkey:order:18446744073709551615:0", "latchkey:order:13:0",
			"latchkey:a:1:1", "latchkey:a:9:0", "latchkey:a:5:0", "latchkey:a:01:0", "latchkey:a:0:0", "latchkey:a:1:-1",
			"latchkey:a:1:18446744073709551615", "latchkey:a:1", "latchkey:a:1:0:0", "latchkey::1:0", "latchkey:",
		}
		for _, key := range invented {
			id := s.enqueueWithKey(201, key)
			require.Equal(t, id, s.enqueueWithKey(200, key), key)
		}
		require.Equal(t, applied[0], s.enqueueWithKey(200, "latchkey:a:1:0"), "a void request keeps the last outcome")
		require.Equal(t, 1+len(invented), c.readyJobs("q"))
	})
}

func TestKeyWhoseOutcomeWasReplacedIsRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.combine("a", 1, 1)
		s.combine("a", 2, 1)
		problem := s.refused(errConflict, "POST enqueue/q", "", "Idempotency-Key", "latchkey:a:1:0")
		require.Contains(t, problem.Detail, "the outcome of request 1 is unknown")
		require.Equal(t, 2, c.readyJobs("q"))
	})
}

func TestBadCombinedRequestsChangeNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for _, bad := range []struct {
			caller string
			number uint64
			jobs   int
			detail string
		}{
			{"", 1, 1, "has 0 bytes; it must have 1 to 128"},
			{strings.Repeat("a", 129), 1, 1, "has 129 bytes"},
			{"a:b", 1, 1, `"a:b" must not contain a colon`},
			{"a", 0, 1, "from 1"},
			{"a", 1, 0, "has 0 jobs; it must have 1 to 64"},
			{"a", 1, 65, "has 65 jobs"},
		} {
			_, err := s.enqueueCombined(t.Context(), "q", bad.caller, bad.number, plainItems(bad.jobs))
			require.ErrorContains(t, err, bad.detail)
			require.Equal(t, errInvalid, typeOf(err))
		}
		keys, err := c.c.Get(t.Context(), "q/", client.Prefix())
		require.NoError(t, err)
		require.Empty(t, keys.KVs)
	})
}
