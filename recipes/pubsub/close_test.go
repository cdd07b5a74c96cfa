package pubsub_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// topicWithNumbers opens the topic "t", and publishes the numbers below n.
func topicWithNumbers(t *testing.T, c *client.Client, n int) *pubsub.Topic[int] {
	t.Helper()
	topic, err := pubsub.Open[int](t.Context(), c, "t", pubsub.MaxAge(time.Hour))
	require.NoError(t, err)
	for i := range n {
		_, err := topic.Publish(t.Context(), i)
		require.NoError(t, err)
	}
	return topic
}

// countDurable reads the durable name "d" until the first error, and returns the number of messages.
func countDurable(ctx context.Context, topic *pubsub.Topic[int], each time.Duration) (n int) {
	for _, err := range topic.Subscribe(ctx, pubsub.Durable("d", pubsub.Earliest())) {
		if err != nil {
			break
		}
		bubble.Sleep(each)
		n++
	}
	return n
}

func TestCloseStoresADurableCursorAtOnce(t *testing.T) {
	const messages = 20
	for name, c := range map[string]struct {
		each       time.Duration
		cancel     bool
		repeatsMax int // the message in the loop's body
	}{
		"idle":              {},
		"idle and canceled": {cancel: true},
		"busy":              {each: 10 * time.Millisecond, repeatsMax: 1},
		"busy and canceled": {each: 10 * time.Millisecond, cancel: true, repeatsMax: 1},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t)
				next := topicWithNumbers(t, m.Client(), messages)
				closing, warnings := m.WarningClient()
				first := topicWithNumbers(t, closing, 0)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				handled := make(chan int)
				go func() { handled <- countDurable(ctx, first, c.each) }()

				m.Elapse(105 * time.Millisecond)
				if c.cancel {
					cancel()
				}
				began := time.Now()
				require.NoError(t, closing.Close())
				waited := time.Since(began)
				total := <-handled

				resumed, stop := context.WithTimeout(t.Context(), time.Second)
				defer stop()
				total += countDurable(resumed, next, 0)
				require.GreaterOrEqual(t, total, messages)
				require.LessOrEqual(t, total, messages+c.repeatsMax)
				require.Zero(t, waited)
				require.Empty(t, warnings())
			})
		})
	}
}

func TestCloseCommitsALingeringMessageAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		c := m.Client()
		pending, err := topicWithNumbers(t, c, 0).Publisher(pubsub.WithLinger(5*time.Second)).Publish(t.Context(), 1)
		require.NoError(t, err)

		began := time.Now()
		require.NoError(t, c.Close())
		_, err = pending.Wait(t.Context())
		require.NoError(t, err)
		require.Zero(t, time.Since(began))
	})
}

func TestRetentionDoesNotDelayClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		c := m.Client()
		topic := topicWithNumbers(t, c, 1)
		m.Elapse(10 * time.Millisecond) // the first pass ends
		_, err := topic.Publish(t.Context(), 1)
		require.NoError(t, err)
		m.Elapse(300 * time.Millisecond)

		began := time.Now()
		require.NoError(t, c.Close())
		require.Zero(t, time.Since(began))
	})
}

func TestPublishingDoesNotDelayClose(t *testing.T) {
	const latency = 5 * time.Millisecond
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		slow := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			m.Elapse(latency)
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		c, _ := m.ClientWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(slow)}})
		topic := topicWithNumbers(t, c, 1)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			var err error
			for err == nil {
				_, err = topic.Publish(t.Context(), 1)
			}
		})
		m.Elapse(10 * latency)

		began := time.Now()
		require.NoError(t, c.Close())
		require.Less(t, time.Since(began), 20*latency)
	})
}
