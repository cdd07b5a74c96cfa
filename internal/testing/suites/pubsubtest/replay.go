package pubsubtest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// replay is a group whose topic has the messages a, b and c, of which b has become a dead letter.
type replay struct {
	h     *harness
	topic *pubsub.Topic[string]
	group *pubsub.Group[string]
	b     pubsub.Offset
}

func newReplay(h *harness) *replay {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(2))
	r := &replay{h: h, topic: topic, group: topic.Group("g")}
	h.publish(topic, "a", pubsub.Key("k"))
	r.b = h.publish(topic, "b", pubsub.Key("k"))
	h.publish(topic, "c", pubsub.Key("k"))
	require.Equal(h.T, "abc", r.consume("b"))
	return r
}

// consume runs a member up to the end of the topic, and returns the values that it got. It discards one value.
func (r *replay) consume(discard string) (got string) {
	end := r.h.publish(r.topic, "", pubsub.Key("k"))
	done := make(chan struct{})
	member := r.h.member("a", client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
		got += m.Value
		for name := range m.Header {
			got += " header " + name
		}
		if m.Offset == end {
			close(done)
		}
		if m.Value == discard {
			return pubsub.Discard(errors.New("refused"))
		}
		return nil
	})
	conformance.Receive(r.h.Env, done)
	r.h.leave(member)
	return got
}

func (r *replay) redrive() {
	letters := r.h.letters(r.group)
	require.Len(r.h.T, letters, 1)
	require.NoError(r.h.T, r.group.Redrive(r.h.Ctx, letters[0]))
}

func (r *replay) seek(to pubsub.Start) { require.NoError(r.h.T, r.group.Seek(r.h.Ctx, to)) }

// testReplayOfCopies: a replay has a redriven message once, at the first of its offsets that the replay includes.
//
// Guarantee of recipes/pubsub: Replay.
func testReplayOfCopies(t *testing.T, h *harness) {
	r := newReplay(h)
	r.redrive()
	require.Equal(t, "b", r.consume("b"))
	r.redrive()

	r.seek(pubsub.Earliest())
	require.Equal(t, "abc", r.consume("none"))
	r.seek(pubsub.After(r.b))
	require.Equal(t, "cb", r.consume("none"))
	require.NoError(t, r.group.Delete(h.Ctx))
	require.Equal(t, "abc", r.consume("none"))
}

// testRedriveAfterAReplay: a dead letter is delivered unless a replay has included its message since it failed.
//
// Guarantee of recipes/pubsub: Replay.
func testRedriveAfterAReplay(t *testing.T, h *harness) {
	r := newReplay(h)
	r.seek(pubsub.Earliest())
	r.redrive()
	r.seek(pubsub.After(r.b))
	require.Equal(t, "cb", r.consume("b"))

	r.seek(pubsub.Earliest())
	require.Equal(t, "abc", r.consume("b"))
	r.redrive()
	require.Equal(t, "b", r.consume("b"))

	r.seek(pubsub.Earliest())
	require.Equal(t, "abc", r.consume("none"))
	r.redrive()
	require.Empty(t, r.consume("none"))
	require.Empty(t, h.letters(r.group))
}

// testReplayOfATrimmedOriginal: the copy is delivered if the original was trimmed, after the Seek or before it.
func testReplayOfATrimmedOriginal(t *testing.T, h *harness) {
	r := newReplay(h)
	r.seek(pubsub.Earliest())
	r.redrive()
	require.NoError(t, r.topic.SetRetention(h.Ctx, pubsub.Retention{Messages: 3})) // c, the end of consume, and the copy
	_, err := r.topic.Trim(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, r.topic.SetRetention(h.Ctx, pubsub.Retention{}))
	require.Equal(t, "cb", r.consume("none"))
	require.NoError(t, r.group.Delete(h.Ctx))
	require.Equal(t, "cb", r.consume("none"))
}

// testRedriveBesideAnotherGroup: a copy waits for a group that a Seek has created, until that has moved on.
//
// Guarantee of recipes/pubsub: Redrives.
func testRedriveBesideAnotherGroup(t *testing.T, h *harness) {
	r := newReplay(h)
	other := r.topic.Group("other")
	require.NoError(t, other.Seek(h.Ctx, pubsub.Earliest()))
	require.NoError(t, r.topic.SetRetention(h.Ctx, pubsub.Retention{Messages: 4}))
	ctx, cancel := context.WithTimeout(h.Ctx, time.Second)
	defer cancel()
	require.ErrorIs(t, r.group.Redrive(ctx, h.letters(r.group)[0]), context.DeadlineExceeded)

	require.NoError(t, other.Seek(h.Ctx, pubsub.Latest()))
	r.redrive()
	require.Equal(t, "b", r.consume("none"))
}
