package agent

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// distantSidecar returns an agent whose requests to the cluster take a millisecond, and their count.
func (c *cluster) distantSidecar() (*sidecar, *atomic.Int64) {
	requests := new(atomic.Int64)
	count := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		requests.Add(1)
		c.Elapse(time.Millisecond)
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	return c.sidecarWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)}}, Config{}), requests
}

// readers returns how many readers the agent has for its subscriptions, and the bytes in their windows.
func (s *sidecar) readers() (count int, bytes int64) {
	synctest.Wait()
	s.topicFeeds.mu.Lock()
	defer s.topicFeeds.mu.Unlock()
	for _, h := range s.topicFeeds.hubs {
		h.mu.Lock()
		for _, r := range h.readers {
			count++
			for _, e := range r.window {
				bytes += e.size()
			}
		}
		h.mu.Unlock()
	}
	return count, bytes
}

// publishNumbers publishes "0", "1" and so on to the topic "t", and returns the position before each.
func (c *cluster) publishNumbers(request string, count int) (positions []string) {
	topic := c.topic("t", pubsub.Unlimited())
	live := c.sidecar(Config{}).do(200, request, "")
	defer live.close()
	id := live.expect("")
	for i := range count {
		positions = append(positions, id)
		_, err := topic.Publish(c.t.Context(), []byte(strconv.Itoa(i)))
		require.NoError(c.t, err)
		id = live.expect("message " + strconv.Itoa(i))
	}
	return positions
}

func TestSubscriptionsFromManyPositionsShareTheirReads(t *testing.T) {
	const subscriptions, messages = 1000, 40
	for name, query := range map[string]string{"t": "", "*": "match=true"} {
		t.Run(name, func(t *testing.T) {
			inBothHistories(t, func(c *cluster, forget func()) {
				positions := c.publishNumbers("GET subscribe/"+name+"?"+query, messages)
				forget()
				s, requests := c.distantSidecar()
				p := s.connect()
				next, due := make(map[int64]int), 0
				for i := range subscriptions {
					from := messages - 1 - i%messages
					next[p.order("subscribe", name, "query", query, "position", positions[from], "slots", 2*messages)] = from
					due += messages - from
				}
				p.expect(eventPosition)
				for range due {
					m := p.expect(eventMessage)
					require.Equal(c.t, strconv.Itoa(next[m.N]), m.Item.Data)
					next[m.N]++
				}
				require.Less(c.t, requests.Load(), int64(subscriptions/2))

				p.expectNothing(3 * readerLinger)
				count, _ := s.readers()
				require.Equal(c.t, 1, count)
				requests.Store(0)
				c.publishTogether("last")
				for range subscriptions {
					require.Equal(c.t, "last", p.expect(eventMessage).Item.Data)
				}
				require.Less(c.t, requests.Load(), int64(10))

				p.disconnect()
				count, _ = s.readers()
				require.Zero(c.t, count)
			})
		})
	}
}

func TestSlowSubscriptionHoldsBackNoOtherAndMissesNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const messages = 32
		ballast := strings.Repeat("x", keptBytes/16)
		topic := c.topic("t", pubsub.Unlimited())
		s := c.sidecar(Config{})
		slow, fast := s.connect(), s.connect()
		n := slow.order("subscribe", "t")
		slow.expect(eventPosition)
		fast.order("subscribe", "t", "slots", messages)
		fast.expect(eventPosition)
		expect := func(p *peer, i int) {
			data, isWhole := strings.CutSuffix(p.expect(eventMessage).Item.Data, ballast)
			require.True(t, isWhole)
			require.Equal(t, strconv.Itoa(i), data)
		}
		for i := range messages {
			_, err := topic.Publish(t.Context(), []byte(strconv.Itoa(i)+ballast))
			require.NoError(t, err)
			expect(fast, i)
		}

		slow.on(n, "more", "slots", 1)
		expect(slow, 0)
		count, bytes := s.readers()
		require.Equal(t, 2, count)
		require.Less(t, bytes, int64(keptBytes+4*len(ballast)), "the reader that catches up must wait")
		slow.expectNothing(3 * readerLinger)
		count, _ = s.readers()
		require.Equal(t, 1, count, "a stalled subscription must not keep its reader")

		slow.on(n, "more", "slots", messages)
		for i := 1; i < messages; i++ {
			expect(slow, i)
		}
	})
}

func TestPositionsDoNotPileUpForABlockedCaller(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.publish("other/t", "")
		p := c.sidecar(Config{}).connect()
		for range 200 {
			p.order("subscribe", "*/none", "query", "match=true")
		}
		p.expect(eventPosition)
		p.expectNothing(time.Second)
		p.block(true)
		_, before, _ := p.state()
		for range 10 {
			c.publish("other/t", "progress for the pattern")
			p.expectNothing(2 * time.Second)
		}
		_, after, _ := p.state()
		require.Greater(t, after-before, int64(windowBytes/2))
		require.Less(t, after-before, int64(windowBytes+pieceBytes))
	})
}
