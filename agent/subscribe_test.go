package agent

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// idle reads a subscription that has no events for d, and returns the last id, starting with the given one.
func (r *reply) idle(d time.Duration, id string) string {
	r.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		line, err := r.lines.ReadString('\n')
		require.NoError(r.t, err)
		require.NotContains(r.t, line, "event:")
		if next, ok := strings.CutPrefix(line, "id: "); ok {
			id = strings.TrimSpace(next)
		}
	}
	return id
}

func (s *sidecar) resume(id string) *reply {
	s.t.Helper()
	r := s.do(200, "GET subscribe/t", "", "Last-Event-ID", id)
	r.expect("")
	return r
}

// publishTogether publishes to the topic "t" in one commit.
func (c *cluster) publishTogether(texts ...string) {
	topic := c.topic("t")
	err := c.c.Update(c.t.Context(), func(tx *client.Tx) error {
		for _, text := range texts {
			require.NoError(c.t, topic.PublishTx(tx, []byte(text)))
		}
		return nil
	})
	require.NoError(c.t, err)
}

// compactAll leaves nothing of any topic in the store's history.
func (c *cluster) compactAll() {
	_, err := c.c.Put(c.t.Context(), "unrelated", nil)
	require.NoError(c.t, err)
	require.NoError(c.t, c.c.Compact(c.t.Context(), c.c.Seen()))
}

// trimPast trims a topic to its retention, which must delete the message with an id.
func (c *cluster) trimPast(topic, id string) {
	trimmed, err := c.topic(topic).Trim(c.t.Context())
	require.NoError(c.t, err)
	p, err := parsePosition(id)
	require.NoError(c.t, err)
	require.Negative(c.t, p.after.Compare(trimmed.Before))
}

// inBothHistories runs a test twice: forget compacts the store's history, or does nothing.
func inBothHistories(t *testing.T, f func(c *cluster, forget func())) {
	t.Run("history", func(t *testing.T) {
		inCluster(t, func(_ *testing.T, c *cluster) { f(c, func() {}) })
	})
	t.Run("compacted", func(t *testing.T) {
		inCluster(t, func(_ *testing.T, c *cluster) { f(c, c.compactAll) })
	})
}

func TestTrimmingWhatWasReceivedIsNoGap(t *testing.T) {
	for name, limit := range map[string]pubsub.Option{
		"age": pubsub.MaxAge(10 * time.Second), "count": pubsub.MaxMessages(1), "bytes": pubsub.MaxBytes(300),
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(_ *testing.T, c *cluster) {
				c.topic("t", limit)
				s, other := c.sidecar(Config{}), c.sidecar(Config{})
				live := s.do(200, "GET subscribe/t", "")
				synctest.Wait()
				c.publishTogether("a", "b")
				afterA, afterB := live.expect("message a"), live.expect("message b")
				late := s.do(200, "GET subscribe/t", "")
				start := late.expect("")
				advanced := live.idle(time.Minute, afterB)
				withoutMessage := late.idle(time.Second, start)

				s.cut(4 * time.Second)
				c.publishTogether("c")
				c.trimPast("t", afterB)
				other.resume(afterA).expect("gap", "message c")
				other.resume(afterB).expect("message c")
				other.resume(start).expect("message c")

				c.compactAll()
				other.resume(afterA).expect("gap", "message c")
				other.resume(advanced).expect("message c")
				other.resume(withoutMessage).expect("message c")
				live.expect("message c")
			})
		})
	}
}

// The topic has no publisher or consumer, so the subscription itself deletes the expired messages.
func TestSubscriptionToAnExpiredTopic(t *testing.T) {
	for _, start := range []string{"earliest", "complete", "incomplete"} {
		t.Run(start, func(t *testing.T) {
			inBothHistories(t, func(c *cluster, forget func()) {
				s := c.sidecar(Config{})
				live := s.do(200, "GET subscribe/t?max-age=10s", "")
				c.publishTogether("a", "b")
				afterA, afterB := live.expect("message a"), live.expect("message b")
				live.idle(2*time.Second, "")
				live.close()
				c.Elapse(time.Minute)
				forget()
				switch start {
				case "earliest":
					live = s.resume(s.do(200, "GET subscribe/t?from=earliest", "").expect(""))
				case "complete":
					live = s.resume(afterB)
				case "incomplete":
					live = s.resume(afterA)
					live.expect("message b") // it is read before it is deleted
				}
				live.idle(2*time.Second, "")
				c.publishTogether("c")
				live.expect("message c")
			})
		})
	}
}

func TestSlowSubscriberWithEveryMessageGetsNoGap(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		live := c.sidecar(Config{}).do(200, "GET subscribe/t?max-age=1h", "")
		large := strings.Repeat("x", 32<<10)
		c.publishTogether(large)
		synctest.Wait() // until the agent is blocked on the subscriber
		c.publishTogether("kept")
		c.trim("t", 1)
		forget()
		live.expect("message "+large, "message kept")
	})
}

// The outage is too short for the client to report trouble.
//
// Guarantee of agent: Subscriptions.
func TestMessageLostInAShortOutageIsAGap(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		live := s.do(200, "GET subscribe/t?max-age=1h", "")
		synctest.Wait()
		s.cut(300 * time.Millisecond)
		c.publishTogether("lost")
		c.publishTogether("kept")
		c.trim("t", 1)
		c.compactAll()
		live.expect("gap", "message kept")
	})
}

func TestLastEventHasThePosition(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.topic("t", pubsub.Unlimited())
		s := c.sidecar(Config{})
		live := s.do(200, "GET subscribe/t", "")
		c.publishTogether("a")
		live.expect("message a")
		synctest.Wait()
		s.Shutdown(t.Context())
		id := live.expect("error")
		require.NotEmpty(t, id)
		c.publishTogether("b")
		c.trim("t", 1)
		c.compactAll()
		c.sidecar(Config{}).resume(id).expect("message b")
	})
}
