package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const matchOrders = "GET subscribe/orders/*?match=true"

func (c *cluster) publish(topic string, texts ...string) {
	t := c.topic(topic, pubsub.MaxAge(time.Hour))
	for _, text := range texts {
		_, err := t.Publish(c.t.Context(), []byte(text))
		require.NoError(c.t, err)
	}
}

func (s *sidecar) resumeOrders(id string) *reply {
	s.t.Helper()
	return s.do(200, matchOrders, "", "Last-Event-ID", id)
}

func TestPatternHasTheMatchingTopicsInCommitOrder(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		c.publish("orders/eu", "old")
		live := c.sidecar(Config{}).do(200, matchOrders, "")
		start := live.expect("")
		c.publish("orders/us", "a")
		c.publish("orders/eu/late", "deeper")
		c.publish("ordersX", "another")
		c.publish("orders/eu", "b")
		c.publish("orders/us", "c")
		afterA := live.expect("message a")
		live.expect("message b", "message c")

		forget()
		other := c.sidecar(Config{})
		other.resumeOrders(afterA).expect("message b", "message c")
		other.resumeOrders(start).expect("message a", "message b", "message c")
		other.do(200, matchOrders+"&from=earliest", "").expect("message old", "message a")
		other.do(200, "GET subscribe/orders/**?match=true&from=earliest", "").expect("message old", "message a", "message deeper")
		other.do(200, "GET subscribe/orders/**?match=true", "", "Last-Event-ID", afterA).expect("gap", "message old")
	})
}

func TestPatternResumesWithinACommitOfSeveralTopics(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		live := s.do(200, matchOrders, "")
		eu, us := c.topic("orders/eu", pubsub.Unlimited()), c.topic("orders/us", pubsub.Unlimited())
		require.NoError(t, c.c.Update(t.Context(), func(tx *client.Tx) error {
			require.NoError(t, eu.PublishTx(tx, []byte("a")))
			return us.PublishTx(tx, []byte("b"))
		}))
		afterA, afterB := live.expect("message a"), live.expect("message b")
		c.publish("orders/eu", "c")
		for _, agent := range []*sidecar{s, c.sidecar(Config{})} {
			agent.resumeOrders(afterB).expect("message c")
			agent.resumeOrders(afterA).expect("message b", "message c")
		}
	})
}

func TestBadPatternsAreRefused(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		for request, detail := range map[string]string{
			"orders/*":                       `to subscribe to the pattern "orders/*", set match`,
			"orders/e*?match=true":           `in "orders/e*", "*" must be a whole segment`,
			"**/eu?match=true&from=earliest": `"**" the last one`,
			"orders/*?match=true&max-age=1h": "match cannot be combined with max-age=1h",
		} {
			require.Contains(t, s.refused(errInvalid, "GET subscribe/"+request, "").Detail, detail)
		}
	})
}

// The quiet topic has messages from before the busy one's trim, which no position may skip.
//
// Guarantee of agent: Subscriptions.
func TestPatternReportsEachTrimOnceAndKeepsOlderMessages(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		first := c.sidecar(Config{}).do(200, matchOrders, "")
		start := first.expect("")
		first.close()
		c.publish("orders/quiet", "q1", "q2", "q3")
		c.publish("orders/busy", "b1", "b2")
		c.trim("orders/busy", 1)
		forget()

		s := c.sidecar(Config{})
		earliest := s.do(200, matchOrders+"&from=earliest", "")
		beginning, afterQ1 := earliest.expect(""), earliest.expect("message q1")
		earliest.expect("message q2", "message q3", "message b2")
		c.sidecar(Config{}).resumeOrders(beginning).expect("message q1", "message q2", "message q3", "message b2")
		c.sidecar(Config{}).resumeOrders(afterQ1).expect("message q2", "message q3", "message b2")

		before, afterGap := s.resumeOrders(start).untilGap()
		rest := []string{"message q1", "message q2", "message q3", "message b2"}[before:]
		c.sidecar(Config{}).resumeOrders(afterGap).expect(rest...)

		c.trim("orders/quiet", 1)
		forget()
		c.sidecar(Config{}).resumeOrders(afterQ1).expect("gap", "message q3", "message b2")
	})
}

// untilGap returns how many messages precede the first gap, and its id.
func (r *reply) untilGap() (messages int, id string) {
	r.t.Helper()
	for {
		f, id := r.event()
		switch f.Event {
		case eventGap:
			return messages, id
		case eventMessage:
			messages++
		}
	}
}

func TestIdlePatternAdvancesPastTrimming(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		c.topic("orders/eu", pubsub.MaxAge(10*time.Second))
		live := c.sidecar(Config{}).do(200, matchOrders, "")
		eu := c.topic("orders/eu")
		_, err := eu.Publish(c.t.Context(), []byte("a"))
		require.NoError(c.t, err)
		afterA := live.expect("message a")
		advanced := live.idle(2*time.Minute, afterA)
		c.trimPast("orders/eu", afterA)
		c.compactAll()
		resumed := c.sidecar(Config{}).resumeOrders(advanced)
		_, err = eu.Publish(c.t.Context(), []byte("b"))
		require.NoError(c.t, err)
		resumed.expect("message b")
	})
}

// Guarantee of agent: Subscriptions.
func TestPatternsMessageLostInAnOutageIsAGap(t *testing.T) {
	inCluster(t, func(_ *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		live := s.do(200, matchOrders, "")
		synctest.Wait()
		s.cut(5 * time.Second)
		c.publish("orders/new", "lost", "kept")
		c.trim("orders/new", 1)
		c.compactAll()
		live.expect("gap", "message kept")
	})
}
