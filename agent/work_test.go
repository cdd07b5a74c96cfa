package agent

import (
	"fmt"
	"hash/fnv"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// workKind is the requests of a queue or of a group.
type workKind struct {
	add, ordered, take string
	dead               func(*cluster) (errs []string)
}

func eachWork(t *testing.T, f func(t *testing.T, c *cluster, s *sidecar, k workKind)) {
	for name, k := range map[string]workKind{
		"job": {"POST enqueue/q?", "group=", "POST take/q?", func(c *cluster) (errs []string) {
			for job, err := range c.queue("q").Items(c.t.Context(), queue.Filter{State: queue.Dead}) {
				require.NoError(c.t, err)
				errs = append(errs, job.LastError)
			}
			return errs
		}},
		"message": {"POST publish/t?max-age=1h&", "key=", "POST consume/t?max-age=1h&group=g&", func(c *cluster) (errs []string) {
			for letter, err := range c.topic("t").Group("g").Dead(c.t.Context()) {
				require.NoError(c.t, err)
				errs = append(errs, letter.Error)
			}
			return errs
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) { f(t, c, c.sidecar(Config{}), k) })
		})
	}
}

func TestPayloadArrivesByteForByte(t *testing.T) {
	eachWork(t, func(t *testing.T, _ *cluster, s *sidecar, k workKind) {
		for _, payload := range []string{"", "a\r\nb\n\ndata: c\u2028<&>\x00", "\xff\x00\n"} {
			id := s.do(201, k.add+"header=kind:a:b&header=x:", payload, "traceparent", "00-1-2-01").next().ID
			got := s.do(200, k.take, "").next()
			require.Equal(t, id, got.ID)
			require.Equal(t, payload, got.Data+string(got.Base64))
			require.Equal(t, map[string]string{"kind": "a:b", "x": "", "traceparent": "00-1-2-01"}, got.Headers)
			s.do(204, "POST complete/"+got.Receipt, "")
		}
	})
}

func TestCompletionIsStoredAndRepeatable(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "")
		holder := s.do(200, k.take, "")
		receipt := holder.next().Receipt
		s.do(204, "POST complete/"+receipt, "")
		s.cut(time.Hour) // nothing that is written later can count
		require.Equal(t, eventCompleted, holder.last().Event)
		s.do(204, "POST complete/"+receipt, "")
		s.refused(errConflict, "POST fail/"+receipt, "")
		other := c.sidecar(Config{})
		other.refused(errReceipt, "POST complete/"+receipt, "")
		other.do(204, k.take+"wait=30s", "")
	})
}

func TestCompletionDuringAnOutage(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "short")
		receipt := s.do(200, k.take, "").next().Receipt
		s.cut(2 * time.Second)
		s.do(204, "POST complete/"+receipt, "")

		s.do(201, k.add, "long")
		holder := s.do(200, k.take, "")
		receipt = holder.next().Receipt
		s.cut(time.Hour)
		r := <-s.start(t.Context(), "POST complete/"+receipt, "")
		require.Contains(t, []int{410, 504}, r.StatusCode)
		require.Equal(t, "urn:latchkey:"+holder.last().Event, r.next().Type)
		s.do(r.StatusCode, "POST complete/"+receipt, "")
		require.Equal(t, "long", c.sidecar(Config{}).do(200, k.take, "").next().Data)
	})
}

func TestFailureIsRetriedOrBuried(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "")
		holder := s.do(200, k.take, "")
		first := holder.next()
		s.do(204, "POST fail/"+first.Receipt, "once")
		s.do(204, "POST fail/"+first.Receipt, "once")
		require.Equal(t, eventFailed, holder.last().Event)
		second := s.do(200, k.take, "").next()
		require.Equal(t, 2, second.Attempt)
		s.refused(errConflict, "POST complete/"+first.Receipt, "")
		s.do(204, "POST fail/"+second.Receipt+"?dead=true", "for good\n")
		s.do(204, k.take+"wait=5s", "")
		require.Equal(t, []string{"for good"}, k.dead(c))
	})
}

// One caller is busy and another has gone, so their agent's worker runs but has no caller for more work.
func TestWorkWithoutACallerMovesOn(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add+k.ordered+"busy", "")
		busy := s.do(200, k.take, "")
		s.do(204, k.take+"wait=2s", "")
		other := c.sidecar(Config{})
		for i := range 7 { // in the other partitions
			for key := i; ; key += 7 {
				if name := strconv.Itoa(key); partition(name) != partition("busy") {
					s.do(201, k.add+k.ordered+name, "")
					break
				}
			}
		}
		began := time.Now()
		for range 7 {
			got := other.do(200, k.take, "").next()
			require.Equal(t, 1, got.Attempt)
			other.do(204, "POST complete/"+got.Receipt, "")
		}
		require.Less(t, time.Since(began), 7*time.Second) // a group's member counts as stalled after 5 s
		busy.holdFor(time.Second)
	})
}

func TestJobWhoseCallerHasGoneKeepsItsKey(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, q := c.sidecar(Config{}), c.queue("q")
		s.do(201, "POST enqueue/q", "")
		busy := s.do(200, "POST take/q", "")
		s.do(204, "POST take/q?wait=1s", "") // the worker goes on asking for a job
		_, err := q.Enqueue(t.Context(), nil, queue.Unique("k", queue.Start()))
		require.NoError(t, err)
		busy.holdFor(time.Second)
		removed, err := q.CancelUnique(t.Context(), "k")
		require.NoError(t, err)
		require.True(t, removed)
	})
}

func TestIdleAgentHasNoWorkers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(204, "POST take/q?wait=1s", "")
		s.do(204, "POST consume/t?group=g&max-age=1h&wait=1s", "")
		c.Elapse(2 * poolIdle)
		require.NoError(t, queue.Delete(t.Context(), c.c, "q"), "which a worker would prevent")
		lag, err := c.topic("t").Group("g").Lag(t.Context())
		require.NoError(t, err)
		require.Empty(t, lag.Members)
	})
}

func TestManyCallersKeepTheOrderOfEachKey(t *testing.T) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		const keys, each = 8, 8
		for i := range keys * each {
			s.do(201, fmt.Sprint(k.add, k.ordered, i%keys), strconv.Itoa(i/keys))
		}
		var mu sync.Mutex
		next, running, most := make(map[string]int), 0, 0
		var callers sync.WaitGroup
		for _, s := range []*sidecar{s, c.sidecar(Config{})} {
			for range 3 {
				callers.Go(func() {
					for {
						r := <-s.start(t.Context(), k.take+"wait=5s", "")
						if r.StatusCode != 200 {
							return
						}
						got := r.next()
						mu.Lock()
						assert.Equal(t, strconv.Itoa(next[got.Group+got.Key]), got.Data)
						running++
						most = max(most, running)
						mu.Unlock()
						c.Elapse(700 * time.Millisecond)
						mu.Lock()
						next[got.Group+got.Key]++
						running--
						mu.Unlock()
						assert.Equal(t, 204, (<-s.start(t.Context(), "POST complete/"+got.Receipt, "")).StatusCode)
					}
				})
			}
		}
		callers.Wait()
		for key := range keys {
			require.Equal(t, each, next[strconv.Itoa(key)])
		}
		require.Equal(t, 6, most, "every caller has worked at once")
	})
}

func TestJobDelayCancellationAndTimeout(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s, q := c.sidecar(Config{}), c.queue("q")
		id, err := q.Enqueue(t.Context(), nil, queue.Timeout(3*time.Second))
		require.NoError(t, err)
		holder := s.do(200, "POST take/q", "")
		receipt := holder.next().Receipt
		require.Contains(t, holder.last().Cause, "timed out")
		s.refused(errLost, "POST complete/"+receipt, "")

		second := s.do(200, "POST take/q", "").next()
		require.Equal(t, 2, second.Attempt)
		failed := time.Now()
		s.do(204, "POST fail/"+second.Receipt+"?delay=20s", "later")
		holder = s.do(200, "POST take/q", "")
		require.InDelta(t, 20*time.Second, time.Since(failed), float64(time.Second))
		third := holder.next()
		require.Equal(t, "later", third.LastError)

		require.NoError(t, q.Cancel(t.Context(), id))
		require.Contains(t, holder.last().Cause, "cancelled")
		s.refused(errLost, "POST complete/"+third.Receipt, "")
	})
}

func TestMessageDelay(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		s.do(201, "POST publish/t?max-age=1h", "m")
		first := s.do(200, "POST consume/t?group=g", "").next()
		failed := time.Now()
		s.do(204, "POST fail/"+first.Receipt+"?delay=20s", "later")
		second := s.do(200, "POST consume/t?group=g", "").next()
		require.InDelta(t, 20*time.Second, time.Since(failed), float64(time.Second))
		require.Equal(t, 2, second.Attempt)
	})
}

func TestFailingMessageBlocksOnlyItsKey(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		group := c.topic("t", pubsub.Unlimited(), pubsub.WithPartitions(1)).Group("g")
		consume := func(want string) (*reply, fields) {
			holder := s.do(200, "POST consume/t?group=g", "")
			message := holder.next()
			require.Equal(t, want, message.Data)
			return holder, message
		}
		s.do(201, "POST publish/t?key=a", "bad")
		s.do(201, "POST publish/t?key=a", "next")
		for range 25 {
			_, bad := consume("bad")
			s.do(204, "POST fail/"+bad.Receipt+"?delay=3s", "database is down")
			s.do(201, "POST publish/t?key=b", "other")
			_, other := consume("other")
			s.do(204, "POST complete/"+other.Receipt, "")
		}
		holder, bad := consume("bad")
		lag, err := group.Lag(t.Context())
		require.NoError(t, err)
		require.Len(t, lag.BlockedKeys, 1)
		require.Equal(t, "database is down", lag.BlockedKeys[0].Error)

		require.NoError(t, group.Bury(t.Context(), lag.BlockedKeys[0].Offset))
		require.Equal(t, eventLost, holder.last().Event)
		s.refused(errLost, "POST complete/"+bad.Receipt, "")
		_, next := consume("next")
		s.do(204, "POST complete/"+next.Receipt, "")
	})
}

func TestReceiptsAreBounded(t *testing.T) {
	var rs receipts
	var ids []string
	for range 2*outcomesMax + 1 {
		r := rs.open(nil)
		rs.close(r, outcome{event: eventCompleted})
		ids = append(ids, r.id)
	}
	_, err := rs.finish(t.Context(), ids[0], verdict{})
	require.Equal(t, errReceipt, typeOf(err))
	o, err := rs.finish(t.Context(), ids[len(ids)-outcomesMax], verdict{})
	require.NoError(t, err)
	require.Equal(t, eventCompleted, o.event)
	require.Empty(t, rs.held)
}

// partition is that of a key in a topic of 8 partitions; see docs/internals/keys.md.
func partition(key string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(key))
	return h.Sum32() % 8
}
