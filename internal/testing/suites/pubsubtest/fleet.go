package pubsubtest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func succeed(context.Context, *pubsub.Msg[string]) error { return nil }

// collect returns a handler that sends its messages to a channel.
func collect() (func(context.Context, *pubsub.Msg[string]) error, <-chan *pubsub.Msg[string]) {
	got := make(chan *pubsub.Msg[string], 1000)
	return func(_ context.Context, m *pubsub.Msg[string]) error { got <- m; return nil }, got
}

// testGroupEven: as many members as partitions get one each.
func testGroupEven(_ *testing.T, h *harness) {
	const n = 8
	h.topic(h.Client, "a", pubsub.WithPartitions(n))
	var members []*member
	for range n {
		members = append(members, h.member("a", client.Config{}, succeed))
	}
	h.members(n, n)
	for _, m := range members {
		h.leave(m)
	}
}

// stuckMember starts the only member of a group of four partitions, with one slot,
// and blocks its handler until release is called. It returns the blocked partition.
func (h *harness) stuckMember(topic *pubsub.Topic[string]) (m *member, partition int, release func()) {
	ctx, release := context.WithCancel(h.Ctx)
	h.T.Cleanup(release)
	begun := make(chan int, 1)
	m = h.member("a", client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
		if m.Value == "stuck" {
			begun <- m.Partition
			<-ctx.Done()
		}
		return nil
	}, pubsub.WithConcurrency(1), pubsub.WithDrainTimeout(time.Hour))
	h.members(1, 4)
	h.publish(topic, "stuck")
	return m, conformance.Receive(h.Env, begun), release
}

// othersAreServed publishes to all four partitions and starts a member, which must get the
// messages of all but one of them.
func (h *harness) othersAreServed(topic *pubsub.Topic[string], blocked int) *member {
	for range 4 {
		h.publish(topic, "waits")
	}
	handle, got := collect()
	heir := h.member("a", client.Config{}, handle)
	for range 3 {
		require.NotEqual(h.T, blocked, conformance.Receive(h.Env, got).Partition)
	}
	return heir
}

// testGroupDrainingMember: a member that drains keeps only the partition of its handler.
func testGroupDrainingMember(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(4))
	m, blocked, release := h.stuckMember(topic)
	m.cancel()
	heir := h.othersAreServed(topic, blocked)
	release()
	require.ErrorIs(t, conformance.Receive(h.Env, m.done), context.Canceled)
	h.members(1, 4)
	h.leave(heir)
}

// testGroupHungMember: so does a member whose handlers hang, and it gets its share again
// when they return.
func testGroupHungMember(_ *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(4))
	m, blocked, release := h.stuckMember(topic)
	heir := h.othersAreServed(topic, blocked)
	release()
	h.Await("topic/a:group/g/owner/", func(kvs []client.KV) bool {
		owned := make(map[string]int)
		for _, kv := range kvs {
			owned[string(kv.Value)]++
		}
		return len(kvs) == 4 && owned[string(kvs[0].Value)] == 2
	})
	h.leave(heir)
	h.leave(m)
}

// testGroupTimeout: handlers that hang or exit fail their attempt and hold nothing up.
func testGroupTimeout(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(1))
	h.publish(topic, "exits", pubsub.Key("k"))
	h.publish(topic, "waits", pubsub.Key("k"), pubsub.Timeout(time.Millisecond))
	h.publish(topic, "ignores", pubsub.Key("k"))
	h.publish(topic, "last", pubsub.Key("k"), pubsub.Timeout(time.Hour))
	last, wake, late := make(chan pubsub.Header), make(chan struct{}), make(chan error)
	m := h.member("a", client.Config{}, func(ctx context.Context, m *pubsub.Msg[string]) error {
		switch m.Value {
		case "exits":
			runtime.Goexit()
		case "ignores":
			<-wake
			late <- m.Tx(h.Ctx, func(*client.Tx) error { return nil })
		case "last":
			last <- m.Header
			<-h.Ctx.Done() // Run must return all the same
		}
		<-ctx.Done()
		return ctx.Err()
	}, pubsub.WithMaxAttempts(1), pubsub.WithTimeout(200*time.Millisecond), pubsub.WithDrainTimeout(0))
	require.Empty(t, conformance.Receive(h.Env, last))
	close(wake)
	require.ErrorIs(t, conformance.Receive(h.Env, late), pubsub.ErrLost)
	h.leave(m)
	letters := h.letters(topic.Group("g"))
	require.Len(t, letters, 3)
	require.Contains(t, letters[0].Error, "Goexit")
	require.Contains(t, letters[1].Error, "handler timed out after 1ms")
	require.Contains(t, letters[2].Error, "handler timed out after 200ms")
}

// testGroupFailureAfterACrash: while the messages of a dead member are probed, one that
// fails holds up its own key only, and its attempts are counted once.
func testGroupFailureAfterACrash(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(1))
	handle, got := collect()
	dead := h.mortal(handle)
	h.publish(topic, "first")
	conformance.Receive(h.Env, got)
	h.crash(dead)
	for _, v := range []string{"bad", "hopeless", "bad/behind", "good"} {
		key, _, _ := strings.Cut(v, "/")
		h.publish(topic, v, pubsub.Key(key))
	}
	discarded := make(chan struct{}, 1)
	m := h.member("a", client.Config{}, func(ctx context.Context, m *pubsub.Msg[string]) error {
		switch m.Value {
		case "first":
			return nil
		case "bad":
			return errors.New("down")
		case "hopeless":
			discarded <- struct{}{}
			return pubsub.Discard(nil)
		}
		return handle(ctx, m)
	}, pubsub.WithBackoff(func(int) time.Duration { return time.Hour }))
	require.Equal(t, "good", conformance.Receive(h.Env, got).Value)
	conformance.Receive(h.Env, discarded) // other keys have no order
	h.leave(m)
	require.Empty(t, got)
	require.Equal(t, 1, h.letters(topic.Group("g"))[0].Msg.Attempt)
}

// testGroupBackoffOutlastsAStop: the next owner does not retry a message early, also one
// that the last could not decode.
func testGroupBackoffOutlastsAStop(t *testing.T, h *harness) {
	const pause = 300 * time.Millisecond
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(1))
	h.publish(topic, "not a number")
	old, err := pubsub.Open[int](h.Ctx, h.Client, "a")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(h.Ctx)
	defer cancel()
	var failed time.Time
	err = old.Group("g").Run(ctx, nil, pubsub.WithBackoff(func(int) time.Duration {
		failed = time.Now()
		cancel()
		return pause
	}))
	require.ErrorIs(t, err, context.Canceled)
	handle, got := collect()
	m := h.member("a", client.Config{}, handle, pubsub.WithBackoff(func(int) time.Duration { return pause }))
	require.Equal(t, 2, conformance.Receive(h.Env, got).Attempt)
	require.Greater(t, time.Since(failed), pause-10*time.Millisecond)
	h.leave(m)
}

// testDeadLettersAreExact: a redriven message has the key and headers that it was
// published with, whatever their bytes and size.
func testDeadLettersAreExact(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a")
	handle, got := collect()
	var calls atomic.Int32
	m := h.member("a", client.Config{}, func(ctx context.Context, m *pubsub.Msg[string]) error {
		if calls.Add(1)%2 == 1 {
			return pubsub.Discard(errors.New("not now"))
		}
		return handle(ctx, m)
	})
	for _, text := range []string{"plain", "\x9f\x12\xc4", strings.Repeat("\x01", 300<<10)} {
		h.publish(topic, "v", pubsub.Key(text), pubsub.WithHeader("trace", text))
		h.Await("topic/a:group/g/dead/", func(kvs []client.KV) bool { return len(kvs) == 1 })
		require.NoError(t, topic.Group("g").Redrive(h.Ctx, h.letters(topic.Group("g"))[0]))
		again := conformance.Receive(h.Env, got)
		require.True(t, again.Key == text && again.Header["trace"] == text)
		require.Len(t, again.Header, 1, "the headers can be forwarded")
	}
	h.leave(m)
}

func testKeepDead(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(1))
	h.publishAll(topic, 10, 1)
	bury := func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(errors.New("no")) }
	m := h.member("a", client.Config{}, bury)
	h.Await("topic/a:group/g/dead/", func(kvs []client.KV) bool { return len(kvs) == 10 })
	h.leave(m)
	m = h.member("a", client.Config{}, bury, pubsub.WithDeadMaxAge(time.Hour), pubsub.WithDeadMaxCount(3))
	h.Await("topic/a:group/g/dead/", func(kvs []client.KV) bool { return len(kvs) <= 3 })
	h.leave(m)
	require.Equal(t, "7", h.letters(topic.Group("g"))[0].Msg.Value)
	m = h.member("a", client.Config{}, bury, pubsub.WithDeadMaxAge(time.Millisecond))
	h.Await("topic/a:group/g/dead/", func(kvs []client.KV) bool { return len(kvs) == 0 })
	h.leave(m)
}

// testSeekByTime: groups and durable names begin at the first message of a time.
func testSeekByTime(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a")
	h.publishAll(topic, 10, 3)
	since := time.Now().Add(time.Millisecond)
	<-time.After(time.Until(since))
	const n = 3
	for i := range n {
		h.publish(topic, fmt.Sprint(i))
	}
	require.NoError(t, topic.Group("g").Seek(h.Ctx, pubsub.Since(since)))
	lag, err := topic.Group("g").Lag(h.Ctx)
	require.NoError(t, err)
	require.EqualValues(t, n, lag.Messages)
	require.Equal(t, numbers(0, n), h.read(topic, pubsub.Durable("d", pubsub.Since(since)), n))
}
