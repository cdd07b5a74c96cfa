package pubsub

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/origin"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/group"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/retention"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Group is a topic's consumer group. Each message is handled by one consumer, and messages with the same key one at a
// time and in order. It is immutable.
type Group[T any] struct {
	topic *Topic[T]
	name  string
}

// Group returns the named group without contacting the cluster.
func (t *Topic[T]) Group(name string) *Group[T] { return &Group[T]{topic: t, name: name} }

// Name returns the group's name.
func (g Group[T]) Name() string { return g.name }

func (g *Group[T]) keys() store.GroupKeys { return g.topic.handle.Keys.Group(g.name) }

// do calls f if the group's name is valid, and names the operation, group and topic in an error.
func (g *Group[T]) do(operation string, f func() error) error {
	err := store.CheckSegment(g.name)
	if err == nil {
		err = f()
	}
	if err != nil {
		return fmt.Errorf("%sgroup %q of topic %q: %w", operation, g.name, g.topic.Name(), err)
	}
	return nil
}

// Run joins the group until ctx ends, takes a share of the topic's partitions, and calls h for each message. A message
// is handled when its Tx commits or h returns nil. The latter is stored within 50 ms or 64 messages, so a crash can
// repeat some messages. After an error, a panic or a Tx that the store has refused, the message is retried with a
// backoff, while later messages with the same key wait. An error of [Discard] makes it a dead letter. Failed attempts
// do that only to a message without a key, unless [WithMaxAttempts] is given. See also [BlockedKey], [Retry] and [Snooze].
// It is a wait.
//
// To shut down, cancel ctx and wait for Run. It starts no more handlers, gives the running ones [WithDrainTimeout],
// stores its progress, releases its partitions and returns ctx's error. h's context ends after that timeout, and with
// [ErrLost] when the partition is lost. A handler that is still running one stop time later, and at least a second, is
// abandoned: Run does not wait for it.
//
// Run outlasts outages, a full store and the loss of the client's session. In a restored cluster it resumes at the
// restored cursors, and in a re-created one it creates the topic and group again. Other errors include [ErrName],
// [ErrNoTopic] if the topic is deleted, even if it is created again, the end of a session given by WithSession, and the
// client's permanent errors.
func (g *Group[T]) Run(ctx context.Context, h func(ctx context.Context, m *Msg[T]) error, opts ...RunOption) error {
	conf := newRunConfig(opts)
	conf.Handle = g.topic.handler(g.name, h)
	if len(conf.middleware) > 0 {
		raw := &Topic[[]byte]{topic: g.topic.topic, codec: client.Raw()}
		conf.Handle = raw.handler(g.name, attempt.Chain(g.topic.decoding(h), conf.middleware))
	}
	return retry.Wait(ctx, g.topic.handle.Client, func() error { return g.run(ctx, conf) })
}

// run is Run and Batches. It always returns an error.
func (g *Group[T]) run(ctx context.Context, options runConfig) error {
	t, conf := g.topic, options.Config
	conf.Log = report.Logger(t.handle.Client, conf.Log).With("topic", t.Name(), "group", g.name)
	for _, correction := range options.corrections {
		conf.Log.Warn("option is out of range", "correction", correction)
	}
	conf.Name, conf.RunID = g.name, t.runID(g.name)
	conf.Expire = retention.Expire
	conf.KeepTrimmed = func(ctx context.Context, in *store.Topic) func() {
		return t.trimmer.Keep(ctx, in, store.Consumer{Name: g.name})
	}
	return g.do("", func() error {
		if err := group.Run(ctx, t.handle, conf); err != nil {
			return err
		}
		err := conf.Session.Err()
		if errors.Is(err, client.ErrSessionLost) {
			t.interrupt(g.name, conf.RunID)
		}
		return err
	})
}

// handler returns the handler that calls h with the one message of a call in a group.
func (t *Topic[T]) handler(groupName string, h func(context.Context, *Msg[T]) error) func(context.Context, *group.Call) error {
	return func(ctx context.Context, call *group.Call) error {
		m, err := t.deliver(&call.Messages[0])
		if err != nil {
			return err
		}
		return h(origin.With(ctx, groupName, &m.uid), m)
	}
}

// decoding returns h as the innermost handler of middleware.
func (t *Topic[T]) decoding(h func(context.Context, *Msg[T]) error) RawHandler {
	return func(ctx context.Context, raw *Msg[[]byte]) error {
		v, err := t.codec.Decode(raw.Value)
		if err != nil {
			return report.Undecodable(&DecodeError{Topic: t.Name(), Offset: raw.Offset, Err: err})
		}
		return h(ctx, &Msg[T]{
			Topic: raw.Topic, Partition: raw.Partition, Offset: raw.Offset, Key: raw.Key, Header: raw.Header,
			Time: raw.Time, Value: v, Attempt: raw.Attempt, Crashes: raw.Crashes, LastError: raw.LastError,
			uid: raw.uid, cursor: raw.cursor,
		})
	}
}

// deliver decodes a message of a call. A value that does not decode is retried like any failure, since a newer program
// may take over and read it. A corrupt record is not.
func (t *Topic[T]) deliver(in *group.Message) (*Msg[T], error) {
	m, err := t.msg(in.Message)
	if err != nil {
		err = report.Undecodable(err)
	}
	if in.Damaged != nil {
		err = Discard(err)
	}
	m.Attempt = in.Attempt
	m.Crashes = in.Crashes
	m.LastError = in.LastError
	m.cursor = in
	return m, err
}

// Seek moves the group to a start position, and creates the group if necessary. Consumers follow shortly. Messages that
// they are handling at the time may be handled again. Errors include [ErrName] and [ErrNoTopic]. It is a request.
//
// A message that was redriven is delivered once: where it was published, or if that is trimmed or before the start
// position, where it was redriven. The same holds for a deleted group that is created again. The group logs each copy
// that it skips. Where it cannot tell, it delivers the copy, so a message can come more than once in these cases:
//   - A second Seek has moved the group past the replayed original, since only the last one counts. To avoid that,
//     purge the dead letters that a replay has handled.
//   - Trimming has overtaken the replay, so that [Lag.Trimmed] has grown, and has also deleted the original.
//   - The original is not in the replay and has failed in two earlier replays, so that its copies do not refer to each
//     other.
func (g Group[T]) Seek(ctx context.Context, to Start) error {
	return g.do("seek ", func() error {
		t, err := g.topic.handle.Refresh(ctx)
		if err != nil {
			return err
		}
		return group.Seek(ctx, t, g.name, to.start)
	})
}

// Delete deletes the group with its cursors and dead letters. Running consumers lose their partitions, and create it
// again. It is a request.
func (g Group[T]) Delete(ctx context.Context) error {
	return g.do("delete ", func() error {
		return store.Remove(ctx, g.topic.handle.Client, g.keys().Name, client.OpDelete(g.keys().Prefix, client.Prefix()))
	})
}
